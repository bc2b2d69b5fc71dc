"""Takes hosts out of service and back: whether they may leave, in which order, and the waits around a drain."""
