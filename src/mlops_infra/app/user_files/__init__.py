"""The files that cluster.yaml names: what is read from them, and what is wrong with them."""
