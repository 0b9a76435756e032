"""Measures how long each background job can block one round of a node's main loop when values have the
maximum size.

The times come from the nodes' logs: with ``--log-level debug``, a node logs each round of 10 ms or more.
"""
