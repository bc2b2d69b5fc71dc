"""The phases that install objects in the Kubernetes API."""
