"""Reads, downloads and renders the user's add-ons on the workstation."""
