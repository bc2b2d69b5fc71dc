"""The programs that run in pods, and what they share. They need only Python 3.10 and its standard library.

The modules beside this file are the programs. Pods and stored recipes start them by name, so they must not move.
"""
