"""Serves clients of etcd. Nothing here is imported unless a node has a port for them.

- ``port.py``: accepts clients, and runs their calls
- ``link.py``: one client's connection; ``plain_http.py``, ``websocket.py``: HTTP/1 on the same port
- ``grpc_exchange.py``, ``plain_requests.py``: a stream of gRPC and a plain request, as their tasks see them
- ``weights.py``, ``lanes.py``: what a request may cost, and how many costly ones run at a time
- ``messages.py``: etcd's messages; ``varints.py``: for those that are written by hand
- ``json_calls.py``, ``json_messages.py``, ``json_writer.py``: etcd's interface as JSON
- ``gateway.py``: an address, and what each of its callers uses of a key space
- ``logins.py``, ``rights.py``: who the callers are, and what they may do
- ``local_view.py``: what the node knows without others; ``leaders.py``: calls that require a leader
- ``cluster.py``, ``alarms.py``, ``snapshots.py``, ``probes.py``, ``compaction.py``: what operators use
- ``direct.py``: answers most puts and ranges without a task
- ``source.py``, ``feed.py``, ``changes.py``: the key space's changes, for all watches at this node
- ``cursors.py``, ``spans.py``, ``slices.py``: find the watches of each change, a slice at a time
- ``watches.py``, ``backlog.py``: a stream of watches, and the answers that wait for its client
- ``locks.py``, ``candidates.py``: locks and elections; ``crowd.py``: the limits of watches and waiting calls
- ``methods.py``, ``calls.py``: what the services need to answer calls
"""
