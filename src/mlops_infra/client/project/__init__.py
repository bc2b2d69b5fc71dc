"""What a project needs, read from its files and its command: Python, packages, and its experiment in MLflow."""
