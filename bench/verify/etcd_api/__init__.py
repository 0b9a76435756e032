"""Compares Quorate's etcd API with a real etcd. It sends single requests, and runs *trials*: scenarios with
large data, high concurrency or outages."""
