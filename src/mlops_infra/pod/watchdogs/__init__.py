"""Watches a run for a disk that fills up, a notebook for being idle, and the nodes for being lost."""
