"""Measures how long each background job can block one round of a node's main loop, with the largest
values."""
