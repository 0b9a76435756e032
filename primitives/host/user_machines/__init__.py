"""Limits the harm that a user-written state machine can do. From feature level 16 on, its commands are run by
``../effects/``.

- ``guarding.py``: runs a user's state machine's queries, and below feature level 16 all its code
- ``comparing.py``: stops a state machine whose replicas have diverged
- ``failing.py``: stores and reports failed timers and hooks
"""
