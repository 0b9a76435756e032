"""Keeps users' classes deterministic below feature level 16, where every replica runs each call.

This code decides what old log entries do, so its results must not change. Other folders import only
``entry.py``.

- ``loading.py``: compiles a private copy of a class's module, after ``checks.py`` and ``features.py`` have
  read its source
- ``rewriting.py``: makes that copy call ``steps.py``, and through it ``sizes.py``, ``numbers.py``,
  ``sets.py`` and ``sums.py``
- ``seals.py``, ``contents.py``, ``syntax.py``: hash a class, so that a node notices an edit
"""
