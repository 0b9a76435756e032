"""Detects environments in which the client's thread would not run: gevent, eventlet, and uWSGI without
threads. Debuggers and tracers are not rejected: they wrap the function that starts threads, but the threads
stay real."""

from __future__ import annotations

import _thread
import select
import socket
import threading
from importlib import import_module
from typing import Any


def check_threads() -> None:
    """Raises RuntimeError if a library has replaced threads with green threads, or has patched sockets or
    ``select`` to switch between green threads."""
    if not _are_threads_real():
        raise _monkey_patch_error("threads", _thread.start_new_thread)
    # With `patch_all(thread=False)`, all greenlets share one real thread, so one blocking call would stop
    # them all.
    for name, implementation in (("sockets", socket.socket), ("select", select.select)):
        if _get_package_name(implementation) in ("gevent", "eventlet"):
            raise _monkey_patch_error(name, implementation)


def _are_threads_real() -> bool:
    """Returns whether a new Python thread is a real operating-system thread, and not a green thread."""
    native_ids: list[int] = []
    probe = threading.Thread(
        target=lambda: native_ids.append(threading.get_native_id()), name="quorate probe"
    )
    probe.start()
    probe.join()
    return threading.get_native_id() not in native_ids


def _get_package_name(implementation: object) -> str:
    package = str(getattr(implementation, "__module__", "_thread")).partition(".")[0]
    return "a library" if package == "_thread" else package


def _monkey_patch_error(name: str, implementation: object) -> RuntimeError:
    return RuntimeError(
        f"{_get_package_name(implementation)} has replaced Python's {name}, which the blocking client needs:"
        " use workers with real threads and without monkey patching,"
        " such as those of gunicorn --worker-class gthread"
    )


def check_uwsgi() -> None:
    """Raises RuntimeError inside a uWSGI server that does not let background threads run between requests.
    Starting a test thread would not detect this, because threads do run during a request."""
    try:
        uwsgi: Any = import_module("uwsgi")  # There is such a module only inside uWSGI.
    except ImportError:
        return
    if not getattr(uwsgi, "has_threads", True):  # A program may have its own uwsgi.py.
        raise RuntimeError(
            "uWSGI lets Python's threads run only during requests, so the blocking client would lose its"
            " session and its locks in between: start uWSGI with --enable-threads"
        )
