"""One replica on a node: its log, its state machines, and the requests that wait for either.

``group_driver.py`` (:class:`GroupDriver`) puts these parts together, and ``groups.py`` has all replicas of a
node.

- ``leadership.py``: who leads, and where the other replicas are
- ``intake.py``: takes requests. ``admission.py`` validates them, ``opening.py`` opens partitions on first
  use, ``held.py`` has requests for slots that move, ``expected_values.py`` prepares compare-and-set, and
  ``conversions.py`` tries the upgrades of users' state machines
- ``machine_calls.py``: replaces the calls of users' state machines with their effects
- ``proposals.py``: turns records into log entries
- ``applying.py``: applies committed entries. ``log_cut.py`` cuts the log
- ``undelivered.py``: returns a queue's elements that no client got
- ``reads.py``: answers reads, by ``linearizable_reads.py`` and ``follower_reads.py``
- ``leases.py``, ``timers.py``: sessions and time
- ``hashing.py``: hashes a replica's state
"""
