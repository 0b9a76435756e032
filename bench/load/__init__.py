"""Measures Quorate and other systems under load.

``quorate bench`` uses ``runs/`` to measure and report, ``fleet/`` for many clients, and ``peers/`` for other
systems. Most other folders hold the parts of one *scenario*, whose program is ``bench/NAME.py``.

To add a scenario, copy ``bench/catchup.py``, and add its name to ``docs/reference/compatibility.md``.
``Program`` in ``harness/program.py`` runs a scenario's command line. ``scenario/`` provides the nodes and the
report. Start a cluster with ``start_nodes()``, and call its ``load()`` to run a load of a fixed duration. Use
``harness/background.py`` if the writers must run until some other work finishes.
"""
