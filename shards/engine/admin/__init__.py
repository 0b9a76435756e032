"""Admin requests. ``router/wire/status.py`` and ``answers.py`` declare the types of their answers.

- ``admin.py``: takes them, and finds the node and the part that serve each. Start reading here.
- ``pending_requests.py``: those that wait for something, and the replies
- ``group_admin.py``: groups, their sessions and leaderships
- ``cluster_admin.py``, ``user_admin.py``: changes of the cluster's state, and of users, roles and tokens
- ``status.py``, ``observing.py``: what the status and the dashboard show
- ``audited_requests.py``: records them in the audit log
- ``outcome.py``: answers with their records, and refusals
"""
