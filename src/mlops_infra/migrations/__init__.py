"""Migrations: each file checks for one thing that an earlier release has left, and gives it today's form.

None of them changes a host. They say what to plan for, and so `up` applies the result in its usual order.
"""
