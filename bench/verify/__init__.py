"""Checks that Quorate is correct: simulators, faults on real processes, workloads and the checker.

- ``workloads/``: the clients' scripts, which simulators and real clusters share; ``checker/``: checks their
  histories
- ``world/``: ``quorate simulate``; ``streams/``: whole nodes on trio, over simulated sockets
- ``processes/``, ``postgres/``: faults on real nodes, and on a real PostgreSQL
- ``cancellations/``, ``holding/``: test cancelled calls and short-lived groups on a running cluster
- ``etcd_api/``: compares the etcd API with etcd
"""
