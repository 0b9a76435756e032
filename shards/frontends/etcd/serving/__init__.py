"""Serves the etcd API as JSON over HTTP. ``plain_requests.py`` reads requests and writes responses;
``json_calls.py`` runs the methods."""
