"""``quorate bench run --url``: connects to the running cluster that the options name, and cleans up after the
run."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict
from importlib.util import find_spec
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

import trio

from quorate.bench.load.targets import running_quorate
from quorate.bench.load.targets.running import RunningCluster
from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.exits import Failure, UsageError, notice, one_line, reported_as
from quorate.ops.cli.signals import handle_signals
from quorate.ops.cli.tables import printable
from quorate.primitives.errors import QuorateError
from quorate.router.addresses import parse_url
from quorate.router.extras import format_install_hint
from quorate.router.tls.certificates import Credentials, Tls
from quorate.router.tokens import TOKEN, TOKEN_FILE

_ETCD_URL: Final = re.compile(r"(https?://)([^/?]*)(.*)", re.DOTALL)
_ETCD_PORT: Final = 2379


@contextmanager
def reached(options: CommonOptions) -> Iterator[RunningCluster | None]:
    """Yields the cluster that ``--url`` or ``--context`` names, or None if neither is given. If the block
    starts load generators, their processes inherit only that cluster's token. Raises Failure or
    QuorateError."""
    if not options.url and not options.context:
        with _set_environment({TOKEN: "", TOKEN_FILE: ""}):
            yield None
        return
    url = options.address
    if "@" in url.partition("?")[0]:
        raise UsageError("--url cannot have a user or password: use --token-file, or ETCDCTL_USER for etcd")
    if _ETCD_URL.match(url):
        yield _examine_etcd(options)
        return
    if not url.startswith(("quorate://", "quorates://")):
        raise UsageError(
            "--url must begin with quorate:// or quorates://, or for etcd with http:// or https://"
        )
    with reported_as(UsageError, ValueError):
        identity = options.identity()
    credentials, token = identity["credentials"], identity["token"]
    variables = {}
    if token is not None and Path(token.file).is_file():
        variables = {TOKEN: "", TOKEN_FILE: token.file}
    # The token may have come from a pipe, which is readable only once, so pass its text.
    elif token is not None:
        variables = {TOKEN: token.token_for(parse_url(url).addresses[0])}
    if credentials is not None:
        url = _url_with_tls_files(url, "quorates", credentials.files)
    with _set_environment(variables):
        yield trio.run(running_quorate.inspect_cluster, url)


def _examine_etcd(options: CommonOptions) -> RunningCluster:
    if options.token_file is not None:
        raise UsageError("--token-file is for Quorate; for etcd, set ETCDCTL_USER=NAME:PASSWORD")
    if find_spec("aetcd") is None:
        raise Failure(f"measuring etcd needs the package aetcd; {format_install_hint('peers')}")
    from quorate.bench.load.targets import etcd_connections, running_etcd  # They import aetcd.

    # As for etcdctl, each address may have a scheme.
    [(scheme, hosts, rest)] = _ETCD_URL.findall(re.sub(r"/?,https?://", ",", options.address))
    addresses = (host if re.search(r":\d*$", host) else f"{host}:{_ETCD_PORT}" for host in hosts.split(","))
    url = f"{scheme}{','.join(addresses)}{rest}"
    with reported_as(UsageError, ValueError):
        url_tls = etcd_connections.parse_target(url).tls or Tls()
        files = Tls(
            options.tls_ca or url_tls.ca, options.tls_cert or url_tls.cert, options.tls_key or url_tls.key
        )
        if files != Tls() or "https://" in options.address:
            url = _url_with_tls_files(url, "https", files)
            Credentials(files)  # Validates the files, because gRPC would not say what is wrong with them.
    return asyncio.run(running_etcd.inspect_cluster(url))


def _url_with_tls_files(url: str, scheme: str, files: Tls) -> str:
    """Returns ``url`` with the given scheme, and with the paths of the TLS files as its query parameters."""
    paths = {name: os.fspath(path) for name, path in asdict(files).items() if path is not None}
    for name, path in paths.items():
        if not Path(path).is_file():
            raise UsageError(printable(f"--tls-{name} {path}: name a regular file, since each load reads it"))
    hosts_and_path = url.partition("://")[2].partition("?")[0]
    return f"{scheme}://{hosts_and_path}?{urlencode(paths, safe='/')}".removesuffix("?")


@contextmanager
def _set_environment(variables: Mapping[str, str]) -> Iterator[None]:
    """Sets environment variables for the duration of a block. An empty value unsets the variable."""

    def assign(values: Mapping[str, str]) -> None:
        for name, value in values.items():
            if value:
                os.environ[name] = value
            else:
                os.environ.pop(name, None)

    previous_values = {name: os.environ.get(name, "") for name in variables}
    assign(variables)
    try:
        yield
    finally:
        assign(previous_values)


@contextmanager
def clean_up_after(cluster: RunningCluster | None) -> Iterator[None]:
    """Runs the block, and then deletes the primitives or keys that the benchmark wrote to ``cluster``, even
    if the block raised. Raises Failure if the deletion fails."""
    if cluster is None:
        yield
        return
    names = printable(f"names that begin with {cluster.prefix}")
    notice(f"the run writes only to {names}, and removes them at its end")
    try:
        yield
    finally:
        # Ignore a second Ctrl-C: the removal has its own timeout, so it cannot hang.
        with (
            handle_signals(lambda *_: notice(f"removing the {names}"), signal.SIGINT, signal.SIGTERM),
            handle_signals(lambda *_: None, signal.SIGHUP),
        ):
            try:
                cluster.remove_names()
            except (QuorateError, ValueError) as error:
                raise Failure(
                    f"delete the {names} yourself; they were not removed: {one_line(error)}"
                ) from None
