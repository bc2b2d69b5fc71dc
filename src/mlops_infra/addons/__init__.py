"""The add-ons are the parts of the platform that run in pods and can be switched off.

Lower layers find them only through `phases.addon.registry`.
"""
