"""Helpers for the cluster under load: connection settings, the names that a load uses, and support for
clusters that are already running."""
