"""Transactions across groups.

Theory of operation
-------------------

The client sends each slot its own steps, since sessions, rights, quotas and events all work by slot. Each try
to run a transaction is an *attempt* (``router/session/attempts.py``). The attempt's last slot is the
*deciding slot*.

    PREPARE   to each other slot            tries the steps, undoes them, stores them, reserves their data
    COMMIT    to the deciding slot          runs its steps and writes a decision row; reserves nothing
    FINISH    to the prepared slots         runs or drops the stored steps, and ends the reservation
    RESOLVE   to the deciding slot          says whether the row exists; if not, forbids the COMMIT
    FORGET    to the deciding slot          removes the row, once all slots have finished

The transaction takes effect at COMMIT. At that moment, the transaction's data in all other slots are
reserved, and no command, timer or linearizable read touches reserved data. So the history is strictly
serializable. Data that the steps only read stay open to other readers. If the steps read a primitive that
does not exist, its name is reserved, so that CREATE must wait.

Requests that conflict wait at the leader (``shards/replica/group/conflicts.py``). An attempt first sends its
PREPAREs at once, and the leader refuses those that would wait. The next attempt then takes the slots in turn.
All clients use the same order, so waits form no cycle. There is one exception. Locks are taken last, so a
cycle can form if a lock happens to share a slot with other data. The deadline ends such a cycle. FINISH has
no sequence number, because it must overtake the waiting commands of its own session.

A timer ticks in each slot that has reservations or decisions, so that the slot's leader can finish the
attempts of a client that has died (``shards/engine/jobs/transaction_resolver.py``). Safety depends on no
clock and on no leader's memory. All rows are under their slot, and move with it.

An abort leaves no row. An attempt has a *ticket*: the deciding slot's epoch, and a revision that the client
has seen in its group. RESOLVE raises the slot's *floor* to that revision. COMMIT needs the current epoch and
a revision above the floor. A client whose ticket is too old makes a new attempt.

The trap: FINISH must never fail, although time passes and sessions end after PREPARE. So it replays the time,
the level and the live sessions that PREPARE saw. Timers of reserved data are parked, and the cleanup after an
ended session waits. Only durations are measured from the time of FINISH (``View.effect_ms``), since a later
deadline cannot make a step fail.

- ``reservations.py``: what is reserved, and what a request touches
- ``participant.py``: applies the records above
- ``one_entry.py``: COMMIT_ALL, which replaces them if one group has all slots
- ``prepared_row.py``: the stored form of a reservation
- ``pauses.py``: stops decisions for a backup
"""
