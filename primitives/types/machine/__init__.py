"""The type ``machine``: state machines that users write as Python classes.

- ``handle.py``: the client's side. All other files run in nodes.
- ``base.py``: the base class that users derive from. Start reading here.
- ``tables.py``, ``values.py``: the state tables, and the values that they store
- ``machine.py``: the operations. ``calls.py`` calls a method, and ``failures.py`` keeps failed timers.
- ``versions.py``: the rules of ``version=``.
- ``constants.py``, ``project.py``: undo a call's changes to module constants, such as a list that the call
  also stored in a row
- ``loading.py``: imports a node's classes

``primitives/host/effects/`` runs the calls on the leader, and replicates their effects.
"""
