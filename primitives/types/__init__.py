"""One folder for each type of primitive. To add a type, see ``docs/adding-a-primitive.md``.

- ``machine.py`` and ``machine_*.py`` are replicated: they run in every replica, and must be deterministic
- ``handle.py`` and ``handle_*.py`` run in the client
- ``wire.py``, if there is one, has formats that both sides use

To add an operation to the type ``NAME`` (``git grep -i set_ttl`` finds an example in maps):

1. ``primitives/levels.py``: name its feature level. Use the number of ``LEVEL``, or raise that first if a
   release has it (``tests/compat/former.py``). A query needs no feature level, since it is not logged.
2. ``NAME/machine.py``: give it the next number in ``Op`` or ``QueryOp``. Describe it in ``OPERATIONS``, a
   command with ``space=`` and ``level=``. Execute it in ``apply`` or ``query``, and check its arguments there
   (a ``CheckedMachine`` does that for you). Keep all existing answers, even their texts: logs are replayed.
3. ``NAME/handle.py``: add the method. Its docstring becomes the reference for Python, Go and Java.
4. ``ops/commands/data/types/NAME.py``: add the command for the shell; ``typed.py`` explains the decorators.
5. ``bench/verify/checker/models/NAME.py``: add the method to ``KIND``, and its effect to the model. Call it
   in a workload; the shortest way is a script in ``bench/verify/workloads/sweep.py``.
6. Run ``make generated``, which writes the blocking client, the gRPC API and the reference pages.
7. List it in the tables of ``tests/unit/shards/engine/access/test_access_matrix.py``, and test it in
   ``tests/unit/primitives``. ``test_operations_covered.py`` fails until step 5 is done.
"""
