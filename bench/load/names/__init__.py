"""Measures the memory of a node whose clients keep using new primitive names."""
