"""The floor of the three programs: plumbing that knows nothing of the platform. It runs in pods too, on Python 3.10."""
