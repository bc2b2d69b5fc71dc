"""The `metallb` commands."""
