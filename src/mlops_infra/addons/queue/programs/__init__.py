"""The sidecar in Kueue's pod. It needs only the standard library, and imports nothing of the installer."""
