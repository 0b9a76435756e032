"""``quorate proxy``: serves programs in other languages.

Callers send the secret as `authorization: Bearer SECRET`. See [the gRPC API](docs/reference/grpc.md).
"""

from __future__ import annotations

import gc
import signal
from typing import Annotated

from quorate.ops.cli import logs
from quorate.ops.cli.arguments import ContextName, Flag, GivenCluster, GivenFile, GivenFileName
from quorate.ops.cli.program import Parameter
from quorate.shards.runtime.process.tuning import GC_THRESHOLDS


def _ignore_parent_signals() -> None:
    """Ignores signals meant for the parent program. Terminals, init programs and systemd send a program's
    signals to its children too. The parent may merely reload its settings on such a signal, so the proxy must
    survive to keep its locks."""
    names = ("SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGVTALRM", "SIGPROF", "SIGPWR")
    ignored = {getattr(signal, name) for name in names if hasattr(signal, name)}
    for number in signal.valid_signals():
        if number in ignored or number >= getattr(signal, "SIGRTMIN", signal.NSIG):
            signal.signal(number, signal.SIG_IGN)


def proxy(
    *,
    listen: Annotated[str, Parameter(metavar="HOST:PORT|unix:PATH")] = "127.0.0.1:7390",
    secret_file: GivenFileName | None = None,
    child: Flag = False,
    url: Annotated[str | None, Parameter(metavar="URL"), GivenCluster] = None,
    context: Annotated[ContextName | None, GivenCluster] = None,
    tls_ca: GivenFileName | None = None,
    tls_cert: GivenFileName | None = None,
    tls_key: GivenFileName | None = None,
    token_file: GivenFile | None = None,
    log_level: logs.Level | None = None,
) -> None:
    """Serve all primitives over gRPC, to programs on this host.

    It prints "ready: ADDRESS" when it listens, even if the cluster is down. Callers authenticate with a
    secret, and act with the proxy's certificate and token.

    After TERM it keeps serving until no session is left. A second TERM stops it at once: locks are then
    released when their sessions expire.

    Parameters
    ----------
    listen
        A loopback address, or a Unix socket that only your user can open. Port 0 picks a free port.
    secret_file
        File with the secret; created if it is missing. Default: $QUORATE_PROXY_SECRET, or the file that
        $QUORATE_PROXY_SECRET_FILE names.
    child
        For client libraries: ignore INT, QUIT, HUP, and user and timer signals. Stop when standard input is
        closed and no session is left.
    url
        Address of the cluster. Default: $QUORATE_URL, the context, or quorate://127.0.0.1:7400.
    context
        Name of the cluster, instead of its address. Default: $QUORATE_CONTEXT, or the context in use.
    tls_ca
        Certificate of the cluster's CA. Default: $QUORATE_TLS_CA.
    tls_cert
        Your certificate. Default: $QUORATE_TLS_CERT.
    tls_key
        The key of your certificate. Default: $QUORATE_TLS_KEY.
    token_file
        File with your token. Default: $QUORATE_TOKEN, or the file that $QUORATE_TOKEN_FILE names.
    log_level
        The lowest level that is logged. Default: info, or warning with --child.
    """
    if child:
        _ignore_parent_signals()
    gc.set_threshold(*GC_THRESHOLDS)  # Setting this before the imports also speeds them up.
    import trio

    from quorate.ops.cli.common import CommonOptions
    from quorate.ops.proxy.listening import open_listener
    from quorate.ops.proxy.running import Proxy, find_secret, run

    cluster = CommonOptions(
        url=url, context=context, tls_ca=tls_ca, tls_cert=tls_cert, tls_key=tls_key, token_file=token_file
    )
    settings = Proxy(cluster, find_secret(secret_file))
    with open_listener(listen) as (listener, address):
        logs.configure(log_level or ("warning" if child else "info"))
        trio.run(run, settings, listener, address, child)
