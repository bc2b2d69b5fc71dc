"""The page of `mlops ui`: a server on this machine, and the files in static/ that the browser runs."""
