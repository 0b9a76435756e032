"""The child process that saves a scheduled backup. It exits when its parent node exits, even if the node is
killed.

An orphaned child would keep the directory locked, and the next leader could not save the backup.
"""

from __future__ import annotations

import os
import threading

from quorate.ops.cli.main import main


def _exit_at_end_of_input() -> None:
    try:
        os.read(0, 1)  # Blocks until EOF, because the node never writes.
    finally:
        # Exit abruptly, because the main thread may be stuck on a file server. The next backup removes
        # leftover files.
        os._exit(1)


def run() -> None:
    """Runs the command line until its standard input ends."""
    threading.Thread(target=_exit_at_end_of_input, daemon=True).start()
    main()
