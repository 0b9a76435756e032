"""Keeps users' classes deterministic below feature level 16, where every replica runs each call.

This code decides what old log entries do, so its results must not change. Other folders import only
``entry.py``.

- ``loading.py``: compiles a private copy of a class's module. ``checks.py`` and ``features.py`` inspect the
  source.
- ``rewriting.py``: inserts calls to ``steps.py`` into that copy. ``steps.py`` uses ``sizes.py``,
  ``numbers.py``, ``sets.py`` and ``sums.py``
- ``seals.py``, ``contents.py``, ``syntax.py``: hash a class, so that a node notices an edit

Below feature level 16, every replica runs each call, so old logs need these parts unchanged. This package
checks a module's source, and compiles a copy with a step counter. Group 0 stores each class's hash, its
*seal*, which is a stored format (``shards/replica/system/seals.py``). A log entry stops a state machine
everywhere if its replicas differ (``primitives/host/user_machines/comparing.py``), or if one of them
interrupts a slow command (``primitives/host/user_machines/guarding.py``).

An edited class must never run such an entry. So replicas cut these entries when the level is raised
(``shards/replica/group/log_cut.py``), and a node checks seals while it can still meet one
(``shards/node/classes.py``).
"""
