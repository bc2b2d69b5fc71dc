"""What a team's webhooks are told."""
