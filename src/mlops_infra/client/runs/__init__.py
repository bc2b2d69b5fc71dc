"""Starts runs, notebooks, sweeps and schedules, follows them, and fetches their results."""
