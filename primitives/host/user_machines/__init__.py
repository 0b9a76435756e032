"""Limits the harm that a user-written state machine can do. Its commands, timers and hooks are run by
``../effects/``.

- ``querying.py``: runs a state machine's queries
- ``failing.py``: tracks the state machines that have failed timers and hooks
- ``reports.py``: collects errors and stopped state machines for the node's log and status
- ``digest_rows.py``: the row that says whether a state machine is stopped
"""
