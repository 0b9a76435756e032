"""The types of primitives, and the code that they share.

- ``types/NAME/``: one folder for each type. Files named ``machine*.py`` are replicated: they run in every
  replica. Files named ``handle*.py`` run in the client
- ``replicated/``: code that the state machines share
- ``handles/``: code that handles share; ``runtime/``: code that uses internals of Python, trio and anyio
- ``transactions/``: the client's side of transactions, which uses the handles of several types
- ``wire/``: the formats and limits that both sides use
- ``host/``: runs the state machines of a Raft group
- ``registry.py``: one line for each type; ``levels.py``: the feature levels that this release supports
- ``errors.py``: the errors that users see; ``public.py``: gives classes their public module names
- ``exception_groups.py``: finds the errors inside a group
- ``process_local.py``: values that a forked process must not use
- ``version.py``: Quorate's version. It is here because every program imports this package
"""
