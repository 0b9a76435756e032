"""The client's side of transactions. This package may import the handles of individual types, which
``handles/`` must not do.

Start with ``transaction.py``, which runs ``transact``:

- ``running_steps.py``: runs each step's method until it makes its request, and later resumes it
- ``late_reads.py``: the pages that did not fit into the transaction's answer
- ``shares.py``: divides the steps of a transaction across groups among their slots

``atomically.py`` builds optimistic transactions on top of that:

- ``atomic_reads.py``: the reads and writes of one run, and the steps that check and commit them
- ``atomic_snapshots.py``: the snapshot for a function that only reads

``handles/steps.py`` and ``handles/gathering.py`` have the parts that every handle needs.
"""
