"""Clients that hold things while groups come and go."""
