"""Installs the environment of a pod: the project's packages, and `mlops` itself."""
