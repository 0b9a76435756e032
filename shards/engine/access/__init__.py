"""Identifies the clients of a node, and checks their rights.

- ``standing.py``: whether the cluster serves a caller, and with which rights
- ``clients.py``: the identity and the session of each connected client
- ``rules.py``: decides whether a request is allowed, is denied, or needs a lookup first
- ``decisions.py``: the results that the rules can return
- ``control.py``: carries out those decisions, and closes connections that have lost a right
- ``guard.py``: the rights of one connection, which its requests carry with them
- ``holds.py``: ends a session if it holds a grant that its user may no longer write
- ``check_queue.py``: paces the checks of ``holds.py``, fairly among groups and users
- ``subjects.py``: resolves primitive ids to names, and queues the requests that wait for that
- ``alarms.py``: the commands that change etcd's alarms, which only administrators may send
- ``audit.py``: what the audit log records
"""
