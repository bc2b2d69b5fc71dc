"""What all programs in pods share: the clients for HTTP, Kubernetes, S3 and MLflow."""
