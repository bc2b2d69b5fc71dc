"""The programs that `mlops` sends into pods. They need only Python 3.10 and its standard library."""
