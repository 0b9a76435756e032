"""A node's replica of one group, and the interfaces, state and messages that the replica uses. No code in
this package does I/O.

- ``interfaces/``: what the engine needs from the clock, the disk and its driver
- ``system/``: the cluster's state in group 0
- ``telemetry/``: counters and timings of a node
- ``messages/``: messages to peers and clients, and their encoding
- ``group/``: the replica itself: its log, its state machines, and the calls that wait for them
"""
