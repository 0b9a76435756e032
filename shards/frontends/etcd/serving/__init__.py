"""Serves etcd's interface as JSON: ``json_calls.py`` answers the requests of ``plain_requests.py``."""
