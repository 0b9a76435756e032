"""The type ``machine``: state machines that users write as Python classes.

- ``handle.py``, ``handle_calls.py``: the client's side
- ``base.py``: the base class that users derive from. Start reading here.
- ``state.py``: declares tables and values. ``tables.py`` has their rows, ``values.py`` encodes them, and
  ``kept_fields.py`` and ``attributes.py`` keep a row from losing what its class does not declare.
- ``parameters.py``, ``annotations.py``: convert arguments and results to their annotated types
- ``machine.py``: the operations. ``calls.py`` calls a method, and ``failures.py`` keeps failed timers.
- ``versions.py``: the rules of ``version=``.
- ``constants.py``, ``project.py``: undo a call's changes to module constants, such as a list that the call
  also stored in a row
- ``loading.py``: imports a node's classes

``primitives/host/effects/`` runs the calls on the leader, and replicates their effects.
"""
