"""Checks of etcd."""
