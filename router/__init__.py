"""The client, and what it shares with nodes.

- ``client/`` and ``session/``: the client on trio and asyncio, and its session without input or output
- ``blocking/``: the client for threads
- ``wire/``: the client protocol
- ``links/``: connections and their bytes; ``tls/``: certificates and TLS
- ``shardmap.py``, ``slots.py``, ``ring.py``: which group and which nodes have a key
- ``addresses.py``: cluster URLs and other addresses; ``tokens.py``: the credentials of users
- ``lines.py``: lines on standard output and standard error, from nodes and commands
- ``extras.py``: how to add an optional dependency
"""

import sys
import time

if sys.platform == "win32" or not hasattr(time, "CLOCK_MONOTONIC"):
    raise ImportError("Quorate does not run on Windows: run this program in WSL 2, or in a Linux container")
