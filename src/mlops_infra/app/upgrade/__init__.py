"""The `upgrade` commands."""
