"""Commands that take hosts out of service: patch, maintenance, remove, replace, reset."""
