"""Measures the longest round of each background job, with the largest values."""
