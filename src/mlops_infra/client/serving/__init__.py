"""Creates and changes endpoints, with their gateways, keys and models."""
