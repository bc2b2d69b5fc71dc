"""Releases the versions of an endpoint, and handles the keys and the request counts of its gateways."""
