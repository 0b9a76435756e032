"""Transactions across groups.

Theory of operation
-------------------

The client sends each slot its own steps, since sessions, rights, quotas and events all work by slot. One try
at that is an *attempt* (``router/session/attempts.py``), and its last slot is the *deciding slot*.

    PREPARE   to each other slot, in turn   tries the steps, undoes them, stores them, reserves their data
    COMMIT    to the deciding slot          runs its steps and writes a decision row; reserves nothing
    FINISH    to the prepared slots         runs or drops the stored steps, and ends the reservation
    RESOLVE   to the deciding slot          says whether the row exists; if not, forbids the COMMIT
    FORGET    to the deciding slot          removes the row, once all slots have finished

The transaction takes effect at COMMIT. All its other data are reserved at that moment, and no command, timer
or linearizable read touches reserved data. So the history is strictly serializable. From level 16 on, data
that the steps only read stay open to other readers. A missing name is reserved against CREATE.

Requests that conflict wait at the leader (``shards/replica/group/conflicts.py``). All clients take slots in
the same order, so waits form no cycle. The exception is a lock that shares a slot with other data by chance,
since locks go last; the deadline ends such a cycle. FINISH has no sequence number, because it must overtake
the waiting commands of its own session.

A timer ticks in each slot that has reservations or decisions, and its leader then does what a dead client has
left undone (``shards/engine/jobs/transaction_resolver.py``). Safety depends on no clock and on no leader's
memory. All rows are under their slot, and move with it.

An abort leaves no row. An attempt has a *ticket*: the deciding slot's epoch, and a revision that the client
has seen in its group. RESOLVE raises the slot's *floor* to that revision. COMMIT needs the current epoch and
a revision above the floor. A client whose ticket is too old makes a new attempt.

The trap: FINISH must never fail, although time passes and sessions end after PREPARE. So it replays the time,
the level and the live sessions that PREPARE saw. Timers of reserved data are parked, and the cleanup after a
session waits. Only durations count from FINISH (``View.effect_ms``), since a later deadline cannot make a
step fail.

- ``reservations.py``: what is reserved, and what a request touches
- ``participant.py``: applies the records above
- ``prepared_row.py``: the stored form of a reservation
- ``pauses.py``: stops decisions for a backup
"""
