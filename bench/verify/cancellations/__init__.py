"""Calls that are cancelled at random moments, and programs that are interrupted, on a running cluster."""
