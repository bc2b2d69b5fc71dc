"""From the text of cluster.yaml to values, or to errors with their position."""
