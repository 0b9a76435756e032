"""All of the client's code that relies on undocumented behaviour of CPython, trio and anyio.

Most such uses are optional *refinements*. A ``with`` statement in a function or coroutine needs none. Ask
``checks.passes_check`` before you call into a refinement, and provide a fallback that needs only documented
APIs.

- ``frames.py``: reads the stack and its bytecode, to tell which ``with`` statement is calling
- ``cancelling.py``: cancels a task through private attributes of trio and anyio
- ``interrupting.py``: detects code that a signal handler has interrupted
- ``swallowing.py``: notices a cancellation that a task group or ``wait_for`` has dropped
- ``exiting.py``: runs a function after all ``atexit`` handlers
- ``tls_objects.py``: reaches the certificate chain of a TLS connection; it has no fallback
- ``checks.py``: has a check for each refinement in the first four, and says what is weaker without it

None of it is compiled. ``make test-long PART=pythons`` runs the client on each Python that is installed.
"""
