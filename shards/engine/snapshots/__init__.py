"""Snapshots: a leader sends a replica's state to a follower whose log is too far behind.

- ``sending.py``: at the leader, decides which followers get a snapshot, reads the state and sends it in parts
- ``receiving.py``: at the follower, stores the parts, then replaces the replica's state in one write
- ``wire.py``: the bytes of the parts and of the replies
- ``snapshots.py``: holds the node's sender, receiver and backups, and runs them together
"""
