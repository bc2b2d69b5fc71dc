"""The label and the annotations of an endpoint that are also read outside of serving."""

ENDPOINT = "mlops/endpoint"
"""The label of all objects of an endpoint."""
SERVES = "mlops/serves"
"""The annotation of its pods with the model or the command."""
PREVIOUS = "mlops/previous"
"""The annotation of its Deployment with the earlier pod template."""
