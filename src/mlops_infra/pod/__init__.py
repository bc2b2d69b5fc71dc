"""The programs that run in pods, and what they share. They need Python 3.10 and `shipping.LIBRARIES`.

The modules beside this file are the programs, which pods start by name. The folders hold their parts.
"""
