"""The interfaces between the engine and its surroundings. The trio driver and the simulation each bring
their own store, clock and random source; the engine is the same in both.

- ``store.py``, ``surroundings.py``: the store, the clock, the random source and the disk's space
- ``effects.py``: what the driver carries out after a round
- ``requests.py``: the origin of a request, and the log entry that contains the request
- ``settings.py``: timing and limits
- ``database_flags.py``: the flags that identify a cluster's database in commands suggested to operators
"""
