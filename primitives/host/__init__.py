"""Runs the state machines of one Raft group. Every replica runs this code, and must get the same results.

Start with ``applier.py``, which applies committed entries and answers queries. It calls:

- ``commands.py``: applies each command of a session exactly once, and in order
- ``transactions.py``: applies the steps of one slot together; ``two_phase/``: transactions across groups
- ``execution.py``, ``context.py``: call a state machine under a savepoint, and give it access to its state
- ``timers.py``, ``firing.py``: store timers, and run those that are due
- ``slots.py``, ``moving/``: the slots that the group serves, and how they move to another group
- ``inspection.py``: answers administrators' questions

The state is in these packages:

- ``rows/``: keys and tables of rows, which all the other packages use
- ``clients/``: sessions, and what the group remembers for each
- ``partitions/``: the primitives' partitions, from their creation to their deletion
- ``effects/``, ``user_machines/``: the calls of users' state machines, and what happens if these fail

``requests.py`` describes each request that a client may send. ``levels.py`` tracks the group's feature level.
"""
