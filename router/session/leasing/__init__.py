"""The session's leases. ``leases.py`` explains why a holder learns of a lost lock before another gets it.

``keepalives.py`` renews the leases, and ``pins.py`` decides for how long.
"""
