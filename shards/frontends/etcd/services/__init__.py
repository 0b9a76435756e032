"""Implements etcd's services, except Watch: keys, leases, locks, elections, and the cluster and maintenance
services."""
