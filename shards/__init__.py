"""One node. Its engine (``engine/engine.py``) owns all replicas and runs in rounds.

The folders in their order: each one imports only those above it.

- ``ports/``: what the engine needs from the clock, the disk and its driver
- ``system/``: the cluster's state in group 0
- ``telemetry/``: what a node counts and remembers of its load
- ``messages/``: what leaves a node, and the bytes of it
- ``group/``: one replica
- ``store/``: the logs and states of all replicas on disk
- ``snapshots/``: a replica's state on its way to another node
- ``access/``: who the clients are, and what they may do
- ``watches/``: events on their way to clients
- ``balancing/``: where replicas, leaderships and slots should be
- ``jobs/``: what leaders do in the background
- ``admin/``: operators' requests
- ``engine/``: the round
- ``process/``: configuration, log and certificates of the process
- ``gate/``: who a caller is, until when, and what an unauthenticated caller may cost
- ``database/``: the journal in PostgreSQL, for a cluster without disks of its own
- ``peers/``: connections to other nodes
- ``monitoring/``: metrics, health checks and the dashboard
- ``serving/``: a port for gRPC
- ``etcd/``: what it serves to clients of etcd
- ``api/``: what it serves to programs in other languages
- ``node/``: connects the engine to network, clock and disk
- ``offline/``: recovery and restoring, without a running cluster
"""
