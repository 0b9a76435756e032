"""Delivers calls to groups. These modules begin with an explanation of their protocol, and point to the
node's side of it:

- ``registrations.py``: why a command takes effect once, however often the client sends it. Start here
- ``joins.py``: why a command still takes effect once when its slot moves
- ``takeover.py``: why a command still takes effect once when another node continues a gRPC program's session

``groups.py`` manages all calls to one group. ``slot_commands.py`` manages a group's commands, and
``pipelines.py`` manages the commands of one slot.
"""
