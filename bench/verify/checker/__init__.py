"""Records and judges histories of calls: see ``docs/develop/histories.md``.

Start with ``check.py``, which checks a history part by part:

- ``record.py``, ``calls.py``, ``objects.py``: write and read histories, and split them into parts
- ``kind.py``, ``kinds.py``, ``models/``: the model of each type of primitive
- ``cells.py``, ``order.py``, ``plain.py``, ``staged.py``: models that several types share
- ``moves.py``, ``search.py``, ``shrink.py``: search for a linearization, and find the first wrong result
- ``reads.py``, ``promises.py``: check follower reads, and the guarantee that ``remaining()`` gives
- ``watches.py``, ``events.py``, ``makers.py``: check that watches deliver each change once
- ``serial.py``, ``books.py``: check transactions
- ``page.py``: draws the history around a violation
"""
