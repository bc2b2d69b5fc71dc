"""The `monitoring` commands."""
