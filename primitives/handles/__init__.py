"""Code that the handles of all types share. It runs in the client, and imports no specific primitive type.

Start with ``handle.py``: the base class of handles, and the port through which they reach the cluster.

- ``reference.py``: names a primitive; ``marks.py``: says which methods make a single request
- ``values.py``, ``forms.py``, ``copies.py``: encoding, comparing and copying values
- ``many.py``, ``ranges.py``: calls about many entries, in pages and in commands of limited size
- ``holding.py``: grants, such as locks and tasks, which a client holds under a lease. Its docstring explains
  the safety argument
- ``blocks.py``, ``callers.py``: ``async with`` blocks, and which task or thread entered them
- ``watch.py``, ``watching.py``: events, and the watches that deliver them
- ``items.py``, ``keeping.py``, ``lasting.py``: long-running iterators and blocks
- ``steps.py``, ``gathering.py``: how a handle's method becomes a step of a transaction
"""
