"""Runs real PostgreSQL servers on loopback, and Quorate processes that store their data in them, for tests
and measurements."""
