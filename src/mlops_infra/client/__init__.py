"""`mlops`, the command for people who train and serve models. It needs a grant, and nothing of the engine."""
