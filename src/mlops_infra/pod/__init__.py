"""The programs that run in pods, and what they share. They need only Python 3.10 and its standard library."""
