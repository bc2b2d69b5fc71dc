"""The programs that run in pods, and what they share. They need only Python 3.10 and its standard library.

The modules beside this file are the programs, which pods start by name. The folders hold their parts.
"""
