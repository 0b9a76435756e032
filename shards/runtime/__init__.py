"""The parts of a node's process that surround the engine.

- ``process/``: configuration, certificates, the audit file, and the handling of unexpected errors
- ``peers/``: connections between nodes, and how nodes bootstrap or join a cluster
"""
