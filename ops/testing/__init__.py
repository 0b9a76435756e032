"""Test support for applications: real clusters to test against, and the pytest plugin."""
