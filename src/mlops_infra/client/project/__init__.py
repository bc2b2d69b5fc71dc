"""The user's project: its files, its command, and the Python, packages and experiment in MLflow that it needs."""
