"""The interfaces between the engine and its surroundings. The trio driver and the simulation each bring
their own store, clock and random source; the engine is the same in both.

- ``store.py``, ``surroundings.py``: the store, the clock, the random source and the disk's space
- ``effects.py``: what the driver carries out after a round
- ``requests.py``: the source of a request, and the log entry that takes it
- ``settings.py``: timing and limits
- ``database_flags.py``: how advice to operators names a cluster on a database
"""
