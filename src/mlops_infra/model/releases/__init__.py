"""What is known about the releases of Kubernetes and the other components."""
