"""Creates blocking clients."""

from __future__ import annotations

import os
from functools import partial

from quorate.primitives.errors import ClusterMismatch
from quorate.primitives.wire.durations import Duration
from quorate.router.addresses import URL_ENV_VAR, parse_url
from quorate.router.blocking.client_thread import Attach
from quorate.router.blocking.guards import check_uwsgi
from quorate.router.blocking.handles_generated import Client
from quorate.router.blocking.sessions import Sessions
from quorate.router.client.client import connect as connect_async
from quorate.router.client.overdue import check_call_timeout
from quorate.router.tls.certificates import Tls


def connect(
    url: str | None = None,
    *,
    session_timeout: Duration = 10.0,
    namespace: str | None = None,
    name: str | None = None,
    tls: Tls | None = None,
    token: str | os.PathLike[str] | None = None,
    plaintext_token: bool = False,
    tracing: float | None = None,
    quota_reserve: bool = False,
    call_timeout: Duration | None = None,
) -> Client:
    """Returns a client that all threads of a program can share.

    The arguments are those of :func:`quorate.connect`. The client connects at its first call, so a module can
    create it at import time. A forked process connects again, to the same cluster, with a session of its own.

    ``with quorate.blocking.connect() as client:`` closes the client at the end of the block, and so does
    :meth:`Client.close`. Otherwise it is closed when the program exits, after its ``atexit`` handlers, or
    when it is no longer referenced and holds no grants. Closing releases everything that the client holds.

    ``timeout=`` limits a whole call, with all its round trips. With 0, the call raises TimeoutError instead
    of waiting for another client, and the cluster has 2 seconds to answer. An iterator's timeout limits each
    wait for an item. The iterator stays usable after a timeout.

    ``call_timeout`` applies to each call without ``timeout=``. The call raises TimeoutError if the cluster
    leaves one of its requests unanswered for that many seconds. An ``acquire``, a ``take`` or a watch may
    still wait longer for other clients, as long as its Raft groups respond. Such a call notices an outage
    within twice the ``call_timeout``. ``call_timeout`` does not apply to ``every``, to a submitted ``each``,
    or to leaving a ``with`` block. Leaving a block waits at most until the block's lease ends. Choose a few
    seconds, so that calls outlast an election.

    A signal handler may raise an error during a call, as Celery's soft time limit does. If that call was
    acquiring something, such as a lock, nothing stays held. The same is true if another thread closes the
    client. If the handler raises just as a ``with lock:`` block begins or ends, the lock is still released.
    But if the handler raises between ``acquire()`` and the ``with`` or ``try`` that follows, the lock stays
    held until the client is closed.

    A signal handler may use the client, and close it. If the signal has interrupted a future's
    ``result()``, ``wait`` or ``as_completed``, a call may raise RuntimeError, and ``close()`` may return
    before it is done.

    Validators of typed values run in the client's thread, with the caller's context variables. They must
    not call the client, or use thread-bound resources, such as a database connection. The client refuses
    to start under gevent and eventlet, also after ``patch_all(thread=False)``.

    Raises ValueError for an invalid URL or number, and for certificates or a token that cannot be
    used. Raises RuntimeError in a uWSGI server without threads.
    """
    cluster_url = os.environ.get(URL_ENV_VAR) if url is None else url
    attach = partial(
        connect_async,
        cluster_url,
        session_timeout=session_timeout,
        namespace=namespace,
        name=name,
        tls=tls,
        token=token,
        plaintext_token=plaintext_token,
        tracing=tracing,
        quota_reserve=quota_reserve,
    )
    attach()  # Raises ValueError now, not at the first call.
    default_namespace = parse_url(cluster_url or "").namespace if namespace is None else namespace
    return make_client(attach, default_namespace, call_timeout)


def make_client(attach: Attach, namespace: str = "", call_timeout: Duration | None = None) -> Client:
    """Creates a blocking client. ``attach`` opens its async client, and is called once in each process that
    uses the client. Raises RuntimeError in a uWSGI server that would not let the client's thread run."""
    check_uwsgi()
    return Client(Sessions(attach, namespace, call_timeout=check_call_timeout(call_timeout)))


def fail_client(client: Client, error: Exception) -> None:
    """Closes a client because of ``error``. Any thread may call this. Waiting calls and later calls raise the
    error, and so does leaving the client's ``with`` block."""
    client._sessions.thread.fail(error)


def is_refused(client: Client) -> bool:
    """Returns True if the client is not connected to any node, and the last connection attempt to every
    address was refused."""
    return bool(client.failures) and client._sessions.thread.client.driver.core.node_requests.is_refused


def get_cluster_mismatch(client: Client) -> ClusterMismatch | None:
    """Returns the client's ``ClusterMismatch`` error if a different cluster now answers at its addresses, or
    else None. Does not connect."""
    async_client = client._sessions.thread._client
    return None if async_client is None else async_client.driver.core.node_requests.mismatch
