"""Compares Quorate's etcd API with a real etcd: single requests, and trials of size, crowd and outage."""
