"""How the model server learns that a version converts its inputs as MLflow does."""

LENIENT_INPUTS = "MLOPS_LENIENT_INPUTS"
"""The variable of the program's container, with the value 1. ServedModel cannot say it: its text is in the digests."""
STRICT_SINCE = "0.6.0"
"""The first release whose model server needs that variable for MLflow's conversions."""
