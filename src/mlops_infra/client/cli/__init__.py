"""The commands of `mlops`: their options, and what they print and ask."""
