"""Judges the health of nodes and of the cluster. Start reading in ``verdict.py``.

Frontends gather the facts and show the findings. The planner may import this folder.

- ``facts.py``, ``rates.py``: the input
- ``readiness.py``: whether one node is ready to serve clients
- ``copies.py``, ``progress.py``: whether each group would survive the loss of a host
- ``copying.py``: the progress of snapshots and slot moves, and which disks lack room for them
- ``waits.py``: which node a command is waiting for
- ``reservations.py``: which group a stuck transaction is waiting for
- ``wording.py``: the output
- ``verdict.py``: collects the findings of all other files in this folder
"""
