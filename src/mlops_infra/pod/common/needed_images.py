"""How the keeper of the ML services tells the node keepers which images the pods of `mlops` need."""

NEEDED_IMAGES = "needed-images"
"""The ConfigMap beside the keepers. Its entry `json` has the images by node, and under "" those of pods that wait."""
