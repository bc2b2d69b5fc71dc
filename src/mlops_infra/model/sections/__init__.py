"""The sections of cluster.yaml, and the types of their values."""
