"""The sidecar in the pod of the log store. It needs only the standard library, and imports nothing of the installer."""
