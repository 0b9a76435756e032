"""Measures Quorate and other systems under load.

``quorate bench`` uses ``runs/`` to measure and report, ``fleet/`` for many clients, and ``peers/`` for other
systems. The other folders are *scenarios*, each a program of its own.

To add a scenario, copy ``catchup/``, and add its name to ``PACKAGES`` in ``quorate/_former_paths.py``.
``Program`` in ``harness/program.py`` runs a scenario's command line. ``scenario/`` provides the nodes and the
report. Start a cluster with ``start_nodes()``, and call its ``load()`` to run a load of a fixed duration. Use
``harness/background.py`` if the writers must run until some other work finishes.
"""
