"""Keeps users' classes deterministic below feature level 16, where every replica runs each call.

This code decides what old log entries do, so its results must not change. Other folders import only
``entry.py``.

- ``loading.py``: compiles a private copy of a class's module. ``checks.py`` and ``features.py`` inspect the
  source.
- ``rewriting.py``: inserts calls to ``steps.py`` into that copy. ``steps.py`` uses ``sizes.py``,
  ``numbers.py``, ``sets.py`` and ``sums.py``
- ``seals.py``, ``contents.py``, ``syntax.py``: hash a class, so that a node notices an edit
"""
