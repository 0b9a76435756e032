"""The gate authenticates callers, ends their work when their credentials lapse, and limits the resources that
unauthenticated callers can use.

Every way into a node goes through the gate: the native port, clients inside the process, the gRPC API, the
etcd API, the admin endpoint, and a standby's relay. A port only translates. It takes the token out of its
protocol, and converts a ``Denial`` to its protocol's error.

A connection goes through three steps:

1. The port's ``Door`` counts it, and performs the TLS handshake. Its ``Visit`` is now *unauthenticated*: it
   has little time and memory, and the door closes it when a newer connection needs the room.
2. The node's ``Gate`` identifies the caller by certificate or token, and the door *admits* the visit.
3. The gate keeps a ``Pass`` for each admitted visit, session and stream. A pass relies on a token, a user and
   a right. If any of these expires or is revoked, the gate ends the pass.

Step 3 is easy to get wrong. A check at the start of a call is not enough for work that can outlast the token,
so each watch, wait and session needs a pass.

- ``gate.py``: identifies callers, and ends their passes. ``access/standing.py`` decides whether a caller is
  still valid
- ``authenticator.py``: checks a token's secret; ``cluster_news.py``: whether the node knows the current users
- ``door.py``: the connections of one port; ``accepting.py``: accepts them
- ``connection_limits.py``, ``refused_clients.py``: counts of open and refused connections
- ``host_names.py``: refuses the requests that a browser sends for another site
- ``on_behalf.py``, ``relayed.py``: how another node, or a standby, names the caller that it acts for
"""
