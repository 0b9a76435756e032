"""The blocking client. It runs the async client on a dedicated thread, to which other threads hand their
calls.

- ``client_thread.py``: ``ClientThread``, which runs the calls; ``shutdown.py``: how its session ends
- ``inbox.py``: how that thread gets calls and data; ``waits.py``: how other threads wait for it
- ``sessions.py``: one such thread in each process; ``processes.py``: forks, and the program's exit;
  ``resting.py``: how the thread pauses before uWSGI forks
- ``calls.py``, ``order.py``: one call, and its order among other calls; ``call_timeout.py``: its default
  timeout
- ``states.py``: the life of a call; ``taskless.py``: how plain calls run without a task
- ``direct.py``: reads in the calling thread; ``read_connection.py``: their connections
- ``blocks.py``: ``async with`` blocks and iterations that tasks of the client's thread run on behalf of other
  threads; ``lock_blocks.py``: the blocks of locks, which mostly need no task
- ``remote.py``: what all blocking handles, locks and listings share; ``transacting.py``: transactions
- ``client.py``: ``connect``; ``guards.py``: where it refuses to run
- ``handles_generated.py``: the blocking classes. ``ops/generators`` writes them from the async ones
"""
