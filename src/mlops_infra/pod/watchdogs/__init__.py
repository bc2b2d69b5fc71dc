"""Watches a run for a disk that fills up, and a notebook for being idle."""
