"""Compares Quorate's etcd API with a real etcd: with single requests, and with trials of large data, high
concurrency and outages."""
