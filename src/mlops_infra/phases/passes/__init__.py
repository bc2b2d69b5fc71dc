"""Functions that rewrite the phases of an installation."""
