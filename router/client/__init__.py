"""The client on trio and asyncio, around the session core of ``router/session``.

- ``client.py``: ``connect()``, ``Client`` and ``Session``, the public classes
- ``openers.py``: ``client.map()``, ``client.lock()`` and the like, which return handles
- ``driver.py``, ``trio_driver.py``, ``asyncio_driver.py``: run the session core, with sockets and timers
- ``catalog.py``, ``admin.py``: listing and deleting primitives; requests of administrators
- ``watches.py``, ``holds.py``: watches and leases as the handles use them
- ``threads.py``: ``run_in_thread()``, for blocking work inside a block
- ``fleet.py``, ``timers.py``: the timer and the reader that the clients of a trio run share
- ``outages.py``: the log messages while no node can be reached
"""
