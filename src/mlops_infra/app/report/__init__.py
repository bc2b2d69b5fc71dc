"""`status` and `events`: what a running platform looks like."""
