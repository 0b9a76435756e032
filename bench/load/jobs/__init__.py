"""Measures how long each background job can block one round of a node's main loop when values have the
maximum size."""
