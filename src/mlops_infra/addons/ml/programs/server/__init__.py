"""The modules in MLflow's pods. They run with the Python 3.10 and the libraries of its image."""
