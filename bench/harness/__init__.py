"""Starts processes, parses arguments and writes reports for ``verify/`` and ``load/``.

Every server and load starts through ``launcher.py``, or through ``launcher_async.py`` in a trio task, on
ports from ``ports.py``. These classes use those modules to build clusters:

- ``NodeProcess`` and ``Cluster`` in ``nodes/``: each node is a ``quorate serve`` that starts and stops
  separately
- ``Servers`` in ``servers.py``: other systems, and both sides of ``etcd_api``, so that faults hit them alike
- ``Cluster`` in ``verify/processes/nodes.py``: nodes in network namespaces, for trio tasks
- ``Processes`` and ``Postgres`` in ``verify/postgres/``: ``quorate serve --database``, and its server
- ``DevCluster`` in ``load/runs/quorate_subject.py``: ``quorate dev``, which restarts nodes that die

Most tests use ``quorate.testing`` instead. It forks a process that has imported everything, which saves a
second for each node.
"""
