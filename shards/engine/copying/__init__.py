"""Reserves disk space for snapshots and slot moves ("copies"), so that they do not fill the receiver's disk.

Data reach another node in only two ways: as a snapshot, or with moving slots. Repairs, rebalancing and added
replicas use snapshots, and doubling the number of groups moves slots. Before a copy begins, its sender
measures the rows, and requests that much room on each node that will store them. Only the receiving node can
decide whether the copy fits, since several leaders may send to it at once.

The sender repeats its request until the copy ends, and the answer may change each time. If the node refuses a
copy that is running, the sender abandons it, and the received rows are deleted. The request stays, so the
copy begins again once it fits. The requests also report each copy's progress, which the receiving node shows
in its status.

For ten minutes after an abandoned copy, a new attempt needs extra room: half of the copy's size. Copies of up
to 512 KiB are not checked.

None of this is stored. A request expires when its sender stops repeating it.

- ``outgoing.py``: the sender's side
- ``incoming.py``: the receiver's side, which applies the rule in ``shards/replica/interfaces/room.py``
- ``wire.py``: the messages
- ``pace.py``: limits the rate of jobs that read all rows of a group
"""
