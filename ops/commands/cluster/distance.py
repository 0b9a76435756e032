"""``quorate cluster timing`` and ``cluster leader-zone``: settings for nodes that are far apart."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from quorate.ops.cli.arguments import Flag, Seconds
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer
from quorate.ops.cli.exits import UsageError, notice
from quorate.ops.cli.output import Answer, write_result
from quorate.ops.cli.program import Parameter
from quorate.ops.cli.values import show_seconds
from quorate.ops.commands.cluster.waits import changing, reading
from quorate.primitives.wire.limits import SESSION_TIMEOUT_MS_MIN
from quorate.router.wire.answers import Cluster, Timeouts

_TIMING_FIELDS: Final[
    tuple[tuple[Literal["election_s", "heartbeat_s", "session_timeout_min_s"], str], ...]
] = (
    ("election_s", "election timeout"),
    ("heartbeat_s", "heartbeat"),
    ("session_timeout_min_s", "shortest session timeout"),
)


async def timing(
    *, election: Seconds | None = None, heartbeat: Seconds | None = None, common: CommonOptions = DEFAULTS
) -> int:
    """Set the election timeout and the heartbeat interval of all nodes. Without options, print them.

    A longer election timeout avoids needless elections on a slow network, but makes failover slower. Clients
    lengthen their own timeouts in proportion. Clients that connect later get a session timeout of at least
    four election timeouts.

    Parameters
    ----------
    election
        From 500ms, the default, to 10s, in steps of 50ms. Choose five times the longest round trip between
        two nodes. If it is less than one round trip, groups stay leaderless until nodes restart with
        --election-min.
    heartbeat
        From 50ms to a quarter of the election timeout, in steps of 50ms. The default is 100ms.
    """
    if election is None and heartbeat is None:
        async with reading(common) as client:
            timeouts: Timeouts = await administer(client, "cluster")
    else:
        requested_ms = [-1 if one is None else round(min(one, 1e9) * 1000) for one in (election, heartbeat)]
        async with changing(common) as client:
            timeouts = await administer(client, "timing", *requested_ms)
    if election is not None and timeouts["session_timeout_min_s"] * 1000 > SESSION_TIMEOUT_MS_MIN:
        notice(
            "running programs keep their session timeouts: restart those "
            f"with less than {show_seconds(timeouts['session_timeout_min_s'])} (the default is 10s), "
            "or a silent node can cost them their locks"
        )
    text = ", ".join(f"{words} {show_seconds(timeouts[name])}" for name, words in _TIMING_FIELDS)
    return await write_result(
        common.write, Answer({name: timeouts[name] for name, _ in _TIMING_FIELDS}, text)
    )


async def leader_zone(
    zone: Annotated[str, Parameter(metavar="ZONE")] | None = None,
    /,
    *,
    clear: Flag = False,
    common: CommonOptions = DEFAULTS,
) -> int:
    """Prefer the nodes of one zone as leaders. Without ZONE, print the preferred zone.

    Programs in that zone then save a round trip in each call. While that zone is down, nodes in other zones
    lead.

    Parameters
    ----------
    zone
        The value of the nodes' `--label zone=…`.
    clear
        Spread the leaders over all zones again.
    """
    if zone is not None and (clear or not zone):
        raise UsageError("name a zone, or use --clear to prefer none")
    if zone is None and not clear:
        async with reading(common) as client:
            cluster: Cluster = await administer(client, "cluster")
    else:
        async with changing(common) as client:
            cluster = await administer(client, "leader-zone", zone or "")
    preferred_zone = cluster["leader_zone"]
    return await write_result(
        common.write, Answer({"leader_zone": preferred_zone}, preferred_zone or "no zone is preferred")
    )
