"""Runs a node inside a user's program.

- ``embedding.py``: on trio, for an ``async with`` block
- ``asyncio_node.py``, ``node_thread.py``: for asyncio, on a thread of its own
- ``blocking_embedding.py``: for a program without an event loop
"""
