"""Preflight of downloads: whether hosts can get the packages and images of a change."""
