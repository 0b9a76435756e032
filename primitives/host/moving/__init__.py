"""Moves slots between groups, with their rows and sessions. ``moves.py`` has the theory of operation."""
