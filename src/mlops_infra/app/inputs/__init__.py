"""Collects what the phases need besides cluster.yaml, and the workstation's files for backups."""
