"""Compares the port for etcd with a real etcd: single requests, and trials of size, crowd and outage."""
