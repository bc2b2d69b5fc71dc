"""The keeper's program. It needs only the standard library."""
