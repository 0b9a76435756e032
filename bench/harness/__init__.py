"""Starts processes, parses arguments and writes reports for ``verify/`` and ``load/``.

``launcher.py`` starts every server and load generator; trio tasks use ``launcher_async.py`` instead. The
ports come from ``ports.py``, and distance from ``delays.py``. These classes use those modules to build
clusters:

- ``NodeProcess`` and ``Cluster`` in ``nodes/``: each node is a ``quorate serve`` that starts and stops
  separately
- ``Servers`` in ``servers.py``: other systems. ``etcd_api`` uses it for both etcd and Quorate, so that faults
  hit them alike
- ``Cluster`` in ``verify/processes/nodes.py``: nodes in network namespaces, for trio tasks
- ``Processes`` and ``Postgres`` in ``verify/postgres/``: ``quorate serve --database``, and its server
- ``DevCluster`` in ``load/runs/quorate_subject.py``: ``quorate dev``, which restarts nodes that die

Most tests use ``quorate.testing`` instead. That module forks each node from a process that has already
imported everything. This saves a second for each node.
"""
