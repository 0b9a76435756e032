"""All code of the client that relies on what CPython, trio and anyio do not promise.

Most such uses are optional *refinements*. A ``with`` statement in a function or coroutine needs none. Ask
``checks.works`` before you call into a refinement, and have a way that needs only documented APIs.

- ``frames.py``: reads the stack and its bytecode, to tell which ``with`` statement calls
- ``cancelling.py``: cancels a task through private attributes of trio and anyio
- ``interrupting.py``: notices what a signal's handler has cut short
- ``swallowing.py``: notices a cancellation that a task group or ``wait_for`` has dropped
- ``exiting.py``: runs a function after all ``atexit`` handlers
- ``tls_objects.py``: reaches the certificate chain of a TLS connection; it has no fallback
- ``checks.py``: has a check for each refinement in the first four, and says what is weaker without it

None of it is compiled. ``make test-long PART=pythons`` runs the client on each Python that is installed.
"""
