"""Loads of many clients, each with its own connections and session, for ``quorate bench run``."""
