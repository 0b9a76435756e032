"""The network interfaces of a node. Each frontend translates one protocol, and the gate decides which callers
may do what.

- ``gate/``: identifies callers, and limits the resources that unauthenticated clients can use
- ``native.py``: the port for the Python client
- ``standby_relay.py``: a standby's ports, which relay connections to the active process
- ``monitoring/``: the admin endpoint, with metrics, health checks and the dashboard
- ``grpc/``: the gRPC server that ``etcd/`` and ``api/`` share
- ``etcd/``: the etcd API
- ``api/``: the gRPC API of all primitives
"""
