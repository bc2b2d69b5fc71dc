"""Checks of cluster.yaml beyond the types of single values."""
