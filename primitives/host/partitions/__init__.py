"""The partitions of primitives in a group. Start with ``catalog.py``, which maps names to primitives.

- ``instances.py``: the group's partitions, each with its type's state machine
- ``history.py``: a partition's recent events, for watches
- ``deleting.py``, ``draining.py``: delete a partition, once its holders have released their grants
- ``idling.py``: removes unused locks and elections
"""
