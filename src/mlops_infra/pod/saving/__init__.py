"""Saves what a run's program writes, and restores it in a later pod."""
