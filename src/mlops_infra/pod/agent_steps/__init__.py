"""The steps in the life of a run's agent that join several parts of a pod."""
