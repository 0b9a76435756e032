"""A node: runs the engine, and connects it to the network, the clock and the disk.

- ``node.py``: starts and stops a node. Start reading here.
- ``identity.py``, ``parts.py``, ``servers.py``, ``classes.py``: the steps that build it
- ``driver.py``, ``effects.py``: run the engine's rounds, and carry out their effects
- ``loops.py``: decides when a round runs; ``hosting.py``: runs trio between the rounds
- ``platform.py``: the network, clock and disk, real or simulated
- ``maintenance.py``: background jobs, with ``access_recovery.py``, ``cut_links.py`` and ``new_address.py``
- ``quotas.py``, ``namespace_counts.py``, ``namespace_use.py``, ``stored_bytes.py``: the usage of namespaces
- ``self_description.py``, ``spans.py``: the node's reports and traces
- ``on_database.py``, ``rollbacks.py``: a process with ``--database``
- ``embedded/``: nodes inside programs
- ``offline/``: recovers or restores a node's data without a running cluster
"""
