"""The session's leases. ``leases.py`` explains why a holder learns of a lost lock before another client gets
the lock.

``keepalives.py`` renews the leases, and ``pins.py`` decides how long the client keeps renewing them.
"""
