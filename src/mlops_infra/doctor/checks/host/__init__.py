"""Checks of the hosts."""
