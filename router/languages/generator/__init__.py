"""Derives the API from the Python handles, and writes what follows from it, for ``make generated``."""
