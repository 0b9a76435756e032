"""What the parts of a node's process share.

- ``config.py``, ``logs.py``, ``faults.py``: the configuration, the log, and unexpected errors
- ``certificate.py``, ``certificate_ends.py``: the node's certificates, and when they end
- ``authenticator.py``, ``cluster_access.py``: checks tokens against group 0
- ``on_behalf.py``: how a node connects to another one with the rights of a user
- ``accepting.py``: accepts the TCP connections of clients
- ``connection_limits.py``, ``refused_clients.py``: whom the node refuses
- ``audit_file.py``: the file of the audit log
- ``tuning.py``: garbage collection, and the limit on open files
- ``usage.py``, ``interpreter.py``: what the process uses of its computer, and how its Python was built
"""
