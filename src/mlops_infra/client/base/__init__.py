"""What all of `mlops` builds on: the login, the session, the options of a run, and what the platform can hold."""
