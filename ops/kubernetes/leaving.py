"""Before a pod stops: if Kubernetes does not want it any more, its node leaves the cluster first."""

from __future__ import annotations

from functools import partial
from typing import Final

import trio

from quorate.ops.cli.exits import Failure, notice
from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable, path_of
from quorate.ops.kubernetes.cluster_client import insist, remove_member
from quorate.ops.kubernetes.pods import Place
from quorate.router.tls.certificates import Tls

PAUSE_S: Final = 1.0
API_S: Final = 30.0
"""How long the API server may be silent or out of order. The pod then stops as for a restart."""
FORBIDDEN_S: Final = 5.0
"""How long the API server may refuse the question for lack of rights. A server that has just started does not
know any rights yet."""


def leaves_for_good(stateful_set: Object | None, ordinal: int) -> bool:
    """Whether the pod does not come back. A set that is deleted, or scaled to 0, keeps its nodes: their
    volumes remain, and the cluster goes on when they return."""
    if stateful_set is None or stateful_set["metadata"].get("deletionTimestamp"):
        return False
    return 0 < int(stateful_set["spec"]["replicas"]) <= ordinal


async def leave(api: Api, namespace: str, place: Place, client_port: int, tls: Tls | None) -> None:
    """Returns at once if the pod comes back. Otherwise asks the cluster to remove the node, and returns when
    the node's data has moved to others. Raises Failure if the API server does not answer."""
    found = await _stateful_set(api, path_of("apps/v1", "statefulsets", namespace, place.stateful_set))
    if not leaves_for_good(found, place.ordinal):
        return
    assert found is not None
    # The lower ones stay. This node stops by itself once it has left.
    addresses = [f"{place.host(one)}:{client_port}" for one in range(int(found["spec"]["replicas"]))]
    what = f"{place.name} cannot leave the cluster yet"
    await insist(addresses, tls, what, partial(remove_member, name=place.name))


async def _stateful_set(api: Api, path: str) -> Object | None:
    problem, began = "the API server does not answer", trio.current_time()
    what = "cannot tell whether this pod comes back, so its node stays in the cluster"
    with trio.move_on_after(API_S):
        while True:
            try:
                return await api.find(path)
            except (ApiError, Unreachable) as error:
                problem = str(error)
                is_forbidden = isinstance(error, ApiError) and error.status in (401, 403)
                if is_forbidden and trio.current_time() >= began + FORBIDDEN_S:
                    # A release that is removed takes the pod's rights with it.
                    notice(f"{what}: {problem}")
                    return None
            await trio.sleep(PAUSE_S)
    raise Failure(f"{what}: {problem}")
