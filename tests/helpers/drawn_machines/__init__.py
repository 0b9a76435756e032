"""The differential test of users' state machines: a drawn class must behave like plain Python on dicts.

``classes`` draws the source, and ``calls`` draws the calls and compares their outcomes. A *host* runs them:
``plain`` is the reference, and ``applied`` is a group in memory. Simulated nodes are the third host, in
``tests/simulation/test_drawn_machines_world.py``.

The classes have tables, timers, holds and up to four versions. Results, rows and events are compared after
each call. A failure prints the calls and the path of the drawn module.

``Module(seed)`` draws classes without ``version=``, which previous releases can run. With ``declares=True``,
some or all versions have the keyword. The classes also run on other versions of Python, and against releases
1.0 and 1.1: see ``git grep -l drawn_machines tests``. ``tests/compat/test_old_machine_stores.py`` opens the
state machines that those releases wrote.
"""
