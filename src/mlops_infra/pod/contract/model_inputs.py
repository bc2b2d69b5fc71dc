"""How the model server learns which inputs a version takes, and whether it converts them as MLflow does."""

LENIENT_INPUTS = "MLOPS_LENIENT_INPUTS"
"""The variable of the program's container, with the value 1. ServedModel cannot say it: its text is in the digests."""
STRICT_SINCE = "0.6.0"
"""The first release whose model server needs that variable for MLflow's conversions."""
ALLOWED_MEDIA_DOMAINS = "MLOPS_ALLOWED_MEDIA_DOMAINS"
"""The variable with the hosts, separated by commas, from which the model server fetches callers' URLs."""
