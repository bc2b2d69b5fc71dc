"""The standard input and the terminal of `mlops run -i`."""
