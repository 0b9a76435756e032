"""The blocking client. It runs the async client on a dedicated thread, to which other threads hand their
calls.

- ``client_thread.py``: ``ClientThread``, which runs the calls; ``shutdown.py``: how its session ends
- ``inbox.py``: how that thread gets calls and data; ``waits.py``: how other threads wait for it
- ``sessions.py``: one client thread for each process; ``processes.py``: forks, and the program's exit;
  ``resting.py``: how the thread pauses before uWSGI forks
- ``calls.py``, ``order.py``: one call, and its order among other calls; ``call_timeout.py``: the default
  timeout of calls
- ``states.py``: the states of a call; ``taskless.py``: how plain calls run without a task
- ``direct.py``: reads in the calling thread; ``read_connection.py``: the connections for those reads
- ``blocks.py``: ``async with`` blocks and iterations that run in the client's thread on behalf of other
  threads; ``lock_blocks.py``: the blocks of locks, which mostly need no task
- ``remote.py``: what all blocking handles, locks and listings share; ``transacting.py``: transactions;
  ``serving.py``: the handlers of a work queue
- ``client.py``: ``connect``; ``guards.py``: the environments in which the client refuses to run
- ``handles_generated.py``: the blocking classes. ``ops/generators`` writes them from the async ones
"""
