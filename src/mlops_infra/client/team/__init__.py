"""What the members of a team set up together: its secrets and its webhooks."""
