"""Compacts a key space automatically, by the age of its revisions or by their number.

Every node computes the revision to compact to. The leader of the key space's group sends an ordinary
compaction command. The leader might not serve the etcd API, so the other nodes send the command too if the
leader has not done so in time.

A compaction by age may be late by up to 20% of the retention period. Any compaction rejects new reads of
earlier revisions at once, and frees their space five seconds later. A read that takes longer than a second
pins its revision, until ten seconds after the read ends.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from typing import Final

import trio

from quorate.primitives.types.etcd.machine import Op
from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.frontends.etcd.local_view import KnownState
from quorate.shards.frontends.etcd.space import FIRST_REVISION, KeySpace
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.logs import log
from quorate.shards.runtime.process.config import EtcdSettings
from quorate.shards.storage.store.atomic_files import write_atomically

COUNT_INTERVAL_S: Final = 2.0
"""The seconds between checks when compacting by the number of revisions."""
AGE_INTERVAL_S_MIN: Final = 0.1
AGE_INTERVAL_S_MAX: Final = 60.0
"""The bounds on the seconds between checks when compacting by age. Within these bounds, the node checks ten
times per retention period."""
_CHECKS_PER_RETENTION: Final = 10
_FOLLOWER_DELAY_POLLS: Final = 4
"""A node that is not the leader waits for this many polls before it compacts to a due revision. This lets the
leader go first."""


class CountPolicy:
    """A compaction policy that keeps a fixed number of revisions before the latest."""

    def __init__(self, kept: int) -> None:
        self.look_s: Final = COUNT_INTERVAL_S
        self._kept: Final = kept
        self._previous_revision = 0

    async def due(self, revision: int) -> int:
        """Returns the oldest revision to keep, or 0 to keep all. The policy counts back from the revision of
        the previous poll, not the current ``revision``, so that a burst of writes cannot compact a revision
        that a reader has just seen."""
        seen, self._previous_revision = self._previous_revision, revision
        return max(0, seen - self._kept)


class AgePolicy:
    """A compaction policy that keeps every revision that was current within the last ``kept_s`` seconds.

    The ages of a few revisions are saved in a file, so that they survive a restart. Only time during which
    the node runs is counted, so a wrong clock cannot cause an early compaction."""

    def __init__(self, kept_s: float, file: Path, cluster: int) -> None:
        self.look_s: Final = min(max(kept_s / _CHECKS_PER_RETENTION, AGE_INTERVAL_S_MIN), AGE_INTERVAL_S_MAX)
        self._kept_s: Final = kept_s
        self._file: Final = file
        self._cluster: Final = cluster
        self._marks: Final = deque(self._load_marks())
        """Samples of (revision, time), oldest first. Each revision had already been reached at its time."""
        self._oldest_to_keep = 0
        self._is_failing = False

    async def due(self, revision: int) -> int:
        """Records the current ``revision``, and returns the oldest revision to keep, or 0 to keep all."""
        now_s, marks = trio.current_time(), self._marks
        if revision > (marks[-1][0] if marks else self._oldest_to_keep) and (
            not marks or now_s >= marks[-1][1] + self._kept_s / _CHECKS_PER_RETENTION
        ):
            marks.append((revision, now_s))
        if marks:
            while marks and now_s >= marks[0][1] + self._kept_s:
                self._oldest_to_keep = marks.popleft()[0]
            ages = [(self._oldest_to_keep, self._kept_s), *((number, now_s - at_s) for number, at_s in marks)]
            await self._save(json.dumps({"cluster": self._cluster, "ages": ages}))
        return self._oldest_to_keep

    def _load_marks(self) -> list[tuple[int, float]]:
        now_s = trio.current_time()
        try:
            saved = json.loads(self._file.read_text())
            ages = saved["ages"] if saved["cluster"] == self._cluster else ()
            return [(int(revision), now_s - float(age_s)) for revision, age_s in ages]
        except FileNotFoundError:
            return []
        except (OSError, ValueError, KeyError, TypeError) as error:
            log.warning(f"{self._file} cannot be read ({error}), so ages of revisions count from now")
            return []

    async def _save(self, text: str) -> None:
        try:
            await trio.to_thread.run_sync(write_atomically, self._file, text.encode())
        except OSError as error:
            if not self._is_failing:
                log.warning(f"{self._file} cannot be written ({error}), so a restart delays compaction")
            self._is_failing = True
        else:
            self._is_failing = False


Policy = CountPolicy | AgePolicy
"""A compaction policy. Call its method ``due`` with the current revision every ``look_s`` seconds. The method
returns the oldest revision to keep, or 0 to keep all."""


def policy_of(settings: EtcdSettings, data: Path, namespace: str, cluster: int) -> Policy | None:
    """Returns the compaction policy that the settings ask for, or None if automatic compaction is off.
    ``data`` is the node's data directory."""
    if settings.compact_after_s is not None:
        name = sha256(namespace.encode()).hexdigest()[:16]
        return AgePolicy(settings.compact_after_s, data / f".etcd-ages-{name}", cluster)
    return None if settings.compact_revisions is None else CountPolicy(settings.compact_revisions)


async def compact_regularly(
    space: KeySpace, policy: Policy, get_state: Callable[[], KnownState], leads: Callable[[], bool]
) -> None:
    """Compacts the key space as ``policy`` demands, until cancelled. ``leads`` returns whether this node
    leads the key space's group."""
    due_revisions: deque[int] = deque([0] * _FOLLOWER_DELAY_POLLS, maxlen=_FOLLOWER_DELAY_POLLS)
    last_error = ""
    while True:
        state = get_state()
        due_revisions.append(await policy.due(state.revision))
        revision = due_revisions[-1] if leads() else due_revisions[0]
        if max(state.oldest, FIRST_REVISION) < revision <= state.revision:
            try:
                await space.command(Op.COMPACT, [revision])
            except Failure as failure:
                if failure.text not in (last_error, Refusal.COMPACTED):  # COMPACTED: another node was faster.
                    last_error = failure.text
                    log.warning("automatic compaction failed, and will be tried again", reason=last_error)
            else:
                last_error = ""
        await trio.sleep(policy.look_s)
