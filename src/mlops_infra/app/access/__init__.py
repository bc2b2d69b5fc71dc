"""The `access` commands."""
