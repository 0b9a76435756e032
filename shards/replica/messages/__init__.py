"""A node's outgoing messages, and their encoding.

- ``outbox.py``: collects what a round sends to peers and clients
- ``congestion.py``: postpones reads while the connection for their answer is congested
- ``forwarding.py``: requests on their way to other nodes, and which peers are reachable
- ``wire.py``: the bytes of frames between nodes
- ``log_record.py``, ``checksum.py``: the bytes of a log entry, the same on the wire and on disk
- ``request_faults.py``: answers requests that fail unexpectedly
"""
