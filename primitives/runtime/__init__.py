"""All of the client's code that relies on undocumented behaviour of CPython, trio and anyio.

Most of this code provides optional features, called *refinements*. A plain ``with`` statement in a function
or coroutine needs no refinement. Call ``checks.passes_check`` before you call into a refinement, and provide
a fallback that needs only documented APIs.

- ``frames.py``: reads the stack and its bytecode, to tell which ``with`` statement is calling
- ``cancelling.py``: cancels a task through private attributes of trio and anyio
- ``interrupting.py``: detects code that a signal handler has interrupted
- ``swallowing.py``: notices a cancellation that a task group has dropped
- ``exiting.py``: runs a function after all ``atexit`` handlers
- ``tls_objects.py``: reaches the certificate chain of a TLS connection; it has no fallback
- ``checks.py``: tests the refinements of the first four modules, and says what is lost if a test fails

This package is not compiled. ``make test-long PART=pythons`` runs the client on each Python that is
installed.

Outside this package, only integrations use other libraries' private names: those of Celery, APScheduler and
hypercorn, and the names of pytest-trio's tasks in ``ops/testing/either.py``. Users' state machines and their
watchdog read code objects, through documented attributes.
"""
