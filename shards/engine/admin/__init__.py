"""Admin requests. ``router/wire/status.py`` and ``answers.py`` declare the types of their answers.

- ``admin.py``: accepts the requests, and routes each to the node and the handler that serve it. Start reading
  here.
- ``pending_requests.py``: tracks unanswered requests, and sends the replies
- ``group_admin.py``: groups, their sessions and leaderships
- ``cluster_admin.py``, ``user_admin.py``: changes of the cluster's state, and of users, roles and tokens
- ``settings_admin.py``, ``quota_admin.py``, ``drain_admin.py``: settings, quotas, and drained nodes
- ``status.py``, ``observing.py``, ``queues.py``: what the status and the dashboard show
- ``audited_requests.py``: records requests in the audit log
- ``outcome.py``: the result of a request, which is either a refusal or an answer with the records to log
"""
