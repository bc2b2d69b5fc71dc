"""Restores a cluster, saved objects or the site's directory from a backup."""
