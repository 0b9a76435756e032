"""The counters, timings and recent events of a node. ``shards/frontends/monitoring`` shows them.

- ``counts.py``: calls by type and outcome, and how long they took
- ``busiest.py``: samples of calls, to find out what keeps the node busy
- ``slow_calls.py``, ``traces.py``: calls that take long, and those that clients trace
- ``journal.py``: the events and the load of the last minutes
"""
