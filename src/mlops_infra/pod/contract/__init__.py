"""The names and values that cross between the platform, `mlops` and its pods. Nothing here sends a request."""
