"""Every way into a node. A frontend translates its protocol; the gate decides who may do what.

- ``gate/``: identifies callers, and limits what unauthenticated ones may cost
- ``native.py``: the port for the Python client
- ``standby_relay.py``: a standby's ports, which relay connections to the active process
- ``monitoring/``: the admin endpoint, with metrics, health checks and the dashboard
- ``grpc/``: a gRPC server, for the next two
- ``etcd/``: the etcd API
- ``api/``: the gRPC API of all primitives
"""
