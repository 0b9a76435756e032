"""``quorate support-bundle``: one archive of diagnostics for a bug report.

On PostgreSQL, the archive describes the active process, whose status lists the standbys. It names the
database's server and schema, but never its password.
"""

from __future__ import annotations

import io
import json
import os
import tarfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Final

import trio

from quorate.ops.cli.common import DEFAULTS, CommonOptions, within_limit
from quorate.ops.cli.exits import DONE, trying_to
from quorate.ops.cli.output import write_answer
from quorate.ops.cli.program import Parameter
from quorate.ops.commands.cluster.survey import status_of
from quorate.ops.commands.tools.version import versions
from quorate.primitives.errors import QuorateError
from quorate.router.client.client import attach
from quorate.router.wire.status import Node

NODE_TIMEOUT_S: Final = 5.0
"""A node that takes longer than this to answer is left out of the archive."""
_README: Final = """\
nodes/NAME/status.json   the cluster and its groups, as the node sees them
nodes/NAME/report.json   its settings, limits, disk space and counts
nodes/NAME/metrics.txt   its metrics, if it has an admin endpoint (--admin)
problems.json            nodes that did not answer, and why
version.json             the release that made this archive, and what it runs on

It has addresses and names of nodes, but no names of primitives, keys, values, sessions or certificates.
On PostgreSQL, the only node is "database": the active process. Its status lists the standbys, and names the
database's server and schema, but no password.
Add the logs of the nodes from the time of the problem. Look through them first.
"""


async def support_bundle(
    file: Annotated[Path | None, Parameter(metavar="FILE")] = None, /, *, common: CommonOptions = DEFAULTS
) -> int:
    """Collect diagnostics for a bug report in one archive.

    It has the status, settings, process limits, disk space and counters of every node that answers within 5
    s, and the metrics of nodes with --admin. problems.json lists the other nodes. Add the nodes' logs
    yourself.

    The archive has the names and addresses of nodes. It has no keys, values or secrets, and no names of
    primitives, sessions or certificates.

    Parameters
    ----------
    file
        The archive. Default: quorate-support-TIME.tar.gz in the working directory.
    """
    target = file or Path(time.strftime("quorate-support-%Y%m%d-%H%M%S.tar.gz"))
    contents: dict[str, str] = {"README.txt": _README, "version.json": _to_json(versions())}
    problems: dict[str, str] = {}
    async with within_limit(common, changes=False) as client:
        nodes = (await status_of(client))["nodes"]
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(_collect_from_node, node, common, contents, problems)
    contents["problems.json"] = _to_json(problems)
    with trying_to(f"write {target}"):
        _write_archive(target, contents)
    answer = {"file": str(target), "nodes": len(nodes) - len(problems), "missing": sorted(problems)}
    write_answer(common.write, answer, str(target))
    return DONE


async def _collect_from_node(
    node: Node, common: CommonOptions, contents: dict[str, str], problems: dict[str, str]
) -> None:
    """Adds a node's status, report and metrics to ``contents``, without user data. If that fails, records the
    reason in ``problems``."""
    name = node["name"]
    problems[name] = f"no answer within {NODE_TIMEOUT_S:g} s"
    with trio.move_on_after(NODE_TIMEOUT_S):
        async with attach([node["client"]], **common.identity()) as client:
            try:
                status = await status_of(client)
                report = await client.admin("report")
            except QuorateError as error:
                problems[name] = str(error)
                return
        if status["node"] != node["node"] or report["name"] != name:
            problems[name] = "another node answered"  # The client failed over to another node.
            return
        for alarm in status.get("alarms", ()):
            alarm.pop("machine", None)  # A state machine's name is user data.
        for failed in status.get("failed_calls", ()):
            failed.pop("machine", None)
            failed.pop("namespace", None)
        status.pop("without_user", None)  # Contains client addresses.
        status.pop("unknown_names", None)  # Contains the names in client certificates.
        # The server's message names a client, so replace it.
        if status.get("database", {}).get("lost_writes"):
            status["database"]["lost_writes"] = "a client has seen more; see the log"
        metrics = report.pop("metrics", None)
        contents[f"nodes/{name}/status.json"] = _to_json(status)
        contents[f"nodes/{name}/report.json"] = _to_json(report)
        if metrics is not None:
            contents[f"nodes/{name}/metrics.txt"] = metrics
        del problems[name]


def _to_json(value: object) -> str:
    return json.dumps(value, indent=2, default=str) + "\n"


def _write_archive(target: Path, contents: Mapping[str, str]) -> None:
    """Writes a new archive that only its owner can read. Raises OSError, also if the file exists."""
    descriptor = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with open(descriptor, "wb") as raw, tarfile.open(fileobj=raw, mode="w:gz") as archive:
        for name, text in sorted(contents.items()):
            data = text.encode()
            member = tarfile.TarInfo(f"{target.name.removesuffix('.tar.gz')}/{name}")
            member.size, member.mtime = len(data), int(time.time())
            archive.addfile(member, io.BytesIO(data))
