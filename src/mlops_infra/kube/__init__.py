"""Typed views of objects of the Kubernetes API, without I/O."""
