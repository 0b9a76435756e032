"""The state that a group replicates for its clients. Start with ``sessions.py``.

- ``deduplication.py``: the last command of a session in a slot, and the answers to recent ones
- ``unsent.py``: marks the grants whose reply was never sent
- ``takeovers.py``: another node continues a session, and the previous node is fenced
- ``ending.py``: cleans up after a session has ended
"""
