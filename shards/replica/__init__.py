"""One group's replica, and what it needs. Nothing here does input or output.

- ``interfaces/``: what the engine needs from the clock, the disk and its driver
- ``system/``: the cluster's state in group 0
- ``telemetry/``: counters and timings of a node
- ``messages/``: messages to peers and clients, and their encoding
- ``group/``: the replica itself: its log, its state machines, and the calls that wait for either
"""
