"""The session's leases. ``leases.py`` explains why a holder learns of a lost lock before another gets it.

``keepalives.py`` renews the leases, and ``pins.py`` decides how long the client keeps renewing them.
"""
