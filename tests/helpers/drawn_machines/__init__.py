"""The differential test of users' state machines: a drawn class must behave like plain Python on dicts.

``classes`` draws the source, and ``calls`` draws the calls and compares their outcomes. A *host* runs them:
``plain`` is the reference, and ``applied`` is a group in memory. Simulated nodes are the third host, in
``tests/simulation/test_drawn_machines_world.py``.

The classes have tables, timers, holds and up to four versions. Results, rows and events are compared after
each call. A failure prints the calls and the path of the drawn module.
"""
