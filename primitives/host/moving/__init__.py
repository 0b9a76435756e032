"""Moves slots between groups, with their rows and sessions."""
