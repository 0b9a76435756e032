"""Facilities that the parts of a node's process share.

- ``config.py``, ``faults.py``: the configuration, and unexpected errors
- ``listeners.py``: the node's endpoints, and the interface of their servers
- ``certificate.py``, ``certificate_expiry.py``: the node's certificates, and when they expire
- ``cluster_access.py``: the cluster's state, for background tasks in the node's process
- ``audit_file.py``: the file of the audit log
- ``machine_watchdog.py``: the CPU time of users' state machines
- ``tuning.py``: garbage collection, and the limit on open files
- ``usage.py``, ``interpreter.py``: the process's memory and CPU time, and how its Python was built
"""
