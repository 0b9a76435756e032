"""``Client.every``: hands each period of time to at most one program.

Periods are numbered, and a map stores the numbers of the claimed periods as ranges. Each program claims the
period that its own clock shows. Storing only the latest period would be simpler, but then one program whose
clock runs ahead could stop the job for all others.

Each schedule, a length and an offset, has its own entry. While a deployment changes the length, periods of
both lengths may start at the same time. While it changes only the offset, both schedules have the same period
at different times. In both cases only the first claim counts.
"""

from __future__ import annotations

import os
import re
import time
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple

import anyio

from quorate.primitives.errors import QuorateError, Retry
from quorate.primitives.handles.callers import WAITERS, give_up_if_nonblocking
from quorate.primitives.handles.items import Items
from quorate.primitives.handles.lasting import PAUSE_SECONDS
from quorate.primitives.types.map.handle import Map

RANGES_MAX: Final = 32
_SLEEP_SECONDS_MAX: Final = 5.0
"""The longest sleep before the clock is read again, because the host's clock may be corrected during a
sleep."""
_EPOCH: Final = datetime.fromtimestamp(0, UTC)


def add_period(ranges: list[list[int]], number: int) -> list[list[int]]:
    """Adds period ``number`` to ``ranges``, which are [first, last] pairs, and returns the sorted, merged
    ranges. If there are more than ``RANGES_MAX``, the two closest ranges are joined, so the periods between
    them count as claimed. Usually those periods were missed, or were skipped by a program whose clock is
    slightly wrong."""
    merged: list[list[int]] = []
    for first, last in sorted([*ranges, [number, number]]):
        if merged and first <= merged[-1][1] + 1:
            merged[-1][1] = max(merged[-1][1], last)
        else:
            merged.append([first, last])
    if len(merged) > RANGES_MAX:
        gap_index = min(
            range(1, len(merged)), key=lambda gap_index: merged[gap_index][0] - merged[gap_index - 1][1]
        )
        merged[gap_index - 1 : gap_index + 1] = [[merged[gap_index - 1][0], merged[gap_index][1]]]
    return merged


class Schedule(NamedTuple):
    """The times of a job: period ``n`` starts at the Unix time ``n * period_ms + offset_ms``."""

    period_ms: int
    offset_ms: int

    @property
    def key(self) -> int | str:
        """The key of the schedule's entry."""
        return f"{self.period_ms}+{self.offset_ms}" if self.offset_ms else self.period_ms

    def start_ms(self, number: int) -> int:
        """Returns the Unix time at which period ``number`` starts."""
        return number * self.period_ms + self.offset_ms

    def find_same_period(self, other: Schedule, number: int) -> int | None:
        """Returns this schedule's number for the period ``number`` of ``other``, or None if it has no such
        period."""
        if self.period_ms == other.period_ms:
            return number
        own_number, rest_ms = divmod(other.start_ms(number) - self.offset_ms, self.period_ms)
        return None if rest_ms else own_number


def _parse_key(key: object) -> Schedule | None:
    """Returns the schedule whose entry has this key, or None if it is no such key."""
    if type(key) is int and key > 0:
        return Schedule(key, 0)
    match = re.fullmatch(r"([1-9]\d*)\+(\d+)", key) if type(key) is str else None
    return None if match is None else Schedule(int(match[1]), int(match[2]))


class Periods(Items[datetime]):
    """An async iterator over the periods that this program claims."""

    __slots__ = ("_claim_id", "_claims", "_last_error_type", "_last_period", "_schedule")

    MAY_WAIT: Final = False
    """Tells blocking clients not to prefetch, which would claim a period in advance."""

    def __init__(self, claims: Map[Any], schedule: Schedule) -> None:
        super().__init__()
        self._claims: Final = claims
        self._schedule: Final = schedule
        self._claim_id = os.urandom(8).hex()
        """A random id that is stored with the next claim. If a cancellation or an outage hides the claim's
        outcome, the iterator recognizes its claim by this id. Each claim gets a new id, because a clock that
        is set back shows the same period again."""
        self._last_period: int | None = None
        """The last period that this iterator claimed, or found claimed by another program."""
        self._last_error_type: type[Exception] | None = None

    def _read_clock(self) -> tuple[int, float]:
        """Returns the current period's number, and the seconds until the next period."""
        period_ms, offset_ms = self._schedule
        number, elapsed_ms = divmod(time.time() * 1000 - offset_ms, period_ms)
        return int(number), (period_ms - elapsed_ms) / 1000

    async def _next(self) -> datetime:
        WAITERS.set(None)  # Exempt this wait from a blocking client's `call_timeout`.
        while True:
            number, remaining_s = self._read_clock()
            if number == self._last_period:
                give_up_if_nonblocking()
                await anyio.sleep(min(remaining_s, _SLEEP_SECONDS_MAX))
            elif (is_own := await self._try_claim(number)) is not None and number != self._last_period:
                self._last_period, self._claim_id = number, os.urandom(8).hex()
                if is_own and self._read_clock()[0] == number:
                    return _EPOCH + timedelta(milliseconds=self._schedule.start_ms(number))

    async def _try_claim(self, number: int) -> bool | None:
        """Tries to claim period ``number``. Returns whether this program got it, or None if the attempt must
        be repeated."""
        try:
            is_own = await self._claim(number) and await self._is_first_claim(number)
        except QuorateError as error:
            if error.retry == Retry.NEVER:
                raise
            if type(error) is not self._last_error_type:
                self._last_error_type = type(error)
                self._claims._port._warn(f"the job {self._claims.name!r} waits: {error}")
            await anyio.sleep(PAUSE_SECONDS)
            return None
        self._last_error_type = None
        return is_own

    async def _claim(self, number: int) -> bool | None:
        entry, claim = await self._claims.entry(self._schedule.key), [number, self._claim_id]
        stored_claims = {"periods": [], "last": None} if entry is None else entry.value
        if self._is_claimed(stored_claims, number):
            return bool(stored_claims["last"] == claim)
        ranges = add_period(stored_claims["periods"], number)
        # A namespace at its quota permits only values that do not grow. So pad the list to a fixed length
        # with copies of the last range.
        value = {"periods": ranges + ranges[-1:] * (RANGES_MAX - len(ranges)), "last": claim}
        if entry is None:
            return await self._claims.put_if_absent(self._schedule.key, value) or None
        return await self._claims.replace(self._schedule.key, value, revision=entry.revision) or None

    def _is_claimed(self, stored_claims: Any, number: int) -> bool:
        if not isinstance(stored_claims, dict) or stored_claims.keys() != {"periods", "last"}:
            raise ValueError(f"the map {self._claims.name!r} has other data: give the job a name of its own")
        return any(first <= number <= last for first, last in stored_claims["periods"])

    async def _is_first_claim(self, number: int) -> bool:
        """Whether this program's claim of period ``number`` precedes all claims of the same period with
        other schedules. It runs after the claim, so the later of two claims always sees the earlier."""
        async for key in self._claims.keys():
            schedule = _parse_key(key)
            if schedule is None or schedule == self._schedule:
                continue
            rival_number = schedule.find_same_period(self._schedule, number)
            if rival_number is None:
                continue
            rival = await self._claims.entry(key)
            if rival is not None and self._is_claimed(rival.value, rival_number):
                # An entry's revision dates only its last claim. If the order is unknown, skip the period.
                own = await self._claims.entry(self._schedule.key)
                if own is None or rival.value["last"][0] != rival_number or rival.revision < own.revision:
                    return False
        return True
