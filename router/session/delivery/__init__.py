"""Delivers calls to groups. These modules begin with an explanation of their protocol, and point to the
node's side of it:

- ``registrations.py``: why a command takes effect once, however often the client sends it. Start here
- ``joins.py``: why that still holds when a slot moves; ``former_moves.py``: slot moves below feature level 8
- ``takeover.py``: why it still holds when another node continues a gRPC program's session

``groups.py`` has the calls of one group, ``slot_commands.py`` its commands, and ``pipelines.py`` those of one
slot.
"""
