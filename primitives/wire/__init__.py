"""The formats, identifiers and limits that clients and replicas share. Logs store these formats.

Start with ``records.py``, which encodes commands, queries and answers.

- ``operations.py``: how a state machine describes its commands and queries
- ``ids.py``, ``limits.py``, ``durations.py``: identifiers, limits, and the checks of durations
- ``codec.py``: encodes values, keys and names; ``plain_codec.py``, ``typed_codec.py``: the codecs of handles
- ``integers.py``, ``binary.py``, ``pages.py``: stored integers, fixed-size numbers, and pages of rows
- ``unreadable.py``: the placeholder for a value that cannot be decoded
- ``events.py``, ``position.py``: the kinds of events, and positions in a history
- ``together.py``, ``transaction_records.py``, ``attempt_records.py``: co-located names, and transactions
- ``claims.py``: holders and waiters, for operators
- ``succession.py``, ``takeovers.py``: the id of a cluster that replaces another one, and the id of a session
  that was taken over
"""
