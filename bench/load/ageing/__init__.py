"""Latency, disk and memory of a node whose data is constantly replaced."""
