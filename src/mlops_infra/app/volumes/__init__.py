"""Backups of local-path volumes."""
