"""One replica on a node: its log, its state machines, and the requests that wait for the log or for a state
machine.

``group_driver.py`` (:class:`GroupDriver`) puts these parts together, and ``groups.py`` has all replicas of a
node.

- ``leadership.py``: who leads, and where the other replicas are
- ``intake.py``: takes requests. ``admission.py`` validates them, ``opening.py`` opens partitions on first
  use, ``held.py`` holds back requests for moving slots, ``expected_values.py`` prepares compare-and-set, and
  ``conversions.py`` tries the upgrades of users' state machines
- ``machine_calls.py``: replaces the calls of users' state machines with their effects
- ``proposals.py``: turns records into log entries
- ``applying.py``: applies committed entries. ``log_cut.py`` truncates the log
- ``undelivered.py``: puts undelivered elements back into their queue
- ``reads.py``: answers reads, by ``linearizable_reads.py`` and ``follower_reads.py``
- ``leases.py``, ``timers.py``: sessions and time
- ``hashing.py``: hashes a replica's state
"""
