"""The client for threads: the async client on a thread of its own, which other threads hand their calls to.

- ``client_thread.py``: ``ClientThread``, which runs the calls; ``shutdown.py``: how its session ends
- ``sessions.py``: one such thread in each process; ``processes.py``: forks, and the program's exit
- ``calls.py``, ``order.py``: one call, and its place among the others
- ``states.py``: the life of a call; ``taskless.py``: how plain calls run without a task
- ``blocks.py``: ``async with`` blocks and iterations that tasks of that thread are in for other threads
- ``remote.py``: what all blocking handles, locks and listings share; ``transacting.py``: transactions
- ``client.py``: ``connect``; ``guards.py``: where it refuses to run
- ``handles_generated.py``: the blocking classes. ``ops/generators`` writes them from the async ones
"""
