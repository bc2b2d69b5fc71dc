"""A namespace's cache on a node: how it is filled with data sets and models, and how it is pruned."""
