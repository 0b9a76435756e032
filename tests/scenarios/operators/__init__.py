"""A seeded operator: it changes and damages a cluster, asks ``quorate status``, and does what that advises.

- ``site.py``: what the operator needs of a place where hosts run; ``simulated.py`` and ``real.py`` are two
- ``hosts.py``: the operator's hosts and their disks
- ``steps.py``: what a seed draws
- ``advice.py``: what the operator does about each sentence of ``status``
- ``promises.py``: what must hold
- ``run.py``: one seed
"""
