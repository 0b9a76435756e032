"""Collects the pages of one linearizable ``get_many``, and chooses those that need a check. ``moments.py``
explains the rule, and sends the queries. This part has no coroutines, so that mypyc compiles it."""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.binary import u64_at
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import count_fitting_keys, decode_series
from quorate.primitives.wire.records import Answer

Contents = list[bytes | None]
"""The content of each key, or None for a missing key."""
Page = tuple[int, list[bytes], Answer]
"""A partition, the keys that its answer covers, and that answer."""


class MomentPages:
    """The pages that one read has fetched, round by round. Each round has one page for each partition."""

    __slots__ = ("_contents", "_has_revisions", "_new_pages", "_rounds", "_seen", "_unread")

    def __init__(self, has_revisions: bool) -> None:
        """``has_revisions`` says whether each content begins with its entry's revision."""
        self._has_revisions: Final = has_revisions
        self._unread: Final[dict[int, list[bytes]]] = {}
        self._seen: Final[dict[int, int]] = {}
        self._contents: Final[dict[bytes, bytes | None]] = {}
        self._rounds: Final[list[list[Page]]] = []
        self._new_pages: Final[list[Page]] = []

    def add_key(self, key: bytes, partition: int, seen: int) -> None:
        """``seen`` is the partition's revision that the client had seen before the call."""
        if partition not in self._unread:
            self._unread[partition], self._seen[partition] = [], seen
        self._unread[partition].append(key)

    def choose_next_keys(self) -> dict[int, list[bytes]]:
        """Returns the keys of the next round by partition; none if all are read."""
        return {
            partition: keys[: count_fitting_keys(keys[:PAGE_ROWS_MAX])]
            for partition, keys in self._unread.items()
        }

    def add_round(self, asked: dict[int, list[bytes]], answers: list[Answer | None]) -> bool:
        """Returns False if an answer is missing, because the primitive was deleted."""
        pages: list[Page] = []
        for (partition, keys), answer in zip(asked.items(), answers, strict=True):
            if answer is None:
                return False
            series = decode_series(answer.result)
            self._contents.update(zip(keys, series, strict=False))
            page = partition, keys[: len(series)], answer
            pages.append(page)
            if not self._is_old(self._seen[partition], answer, series):
                self._new_pages.append(page)
            if unread := self._unread.pop(partition)[len(series) :]:
                self._unread[partition] = unread
        self._rounds.append(pages)
        return True

    def _is_old(self, seen: int, answer: Answer, series: Contents) -> bool:
        # An answer below the seen revision comes from a database that has lost writes.
        is_comparable = self._has_revisions and seen <= answer.revision
        return is_comparable and all(one is not None and u64_at(one, 0) <= seen for one in series)

    def choose_checks(self) -> list[list[Page]]:
        """Returns the pages to check, round by round. A page needs none if all others were true before it."""
        rounds, new_pages = self._rounds, self._new_pages
        if not new_pages:
            return []
        if len(new_pages) == 1:
            rounds = [[page for page in pages if page != new_pages[0]] for pages in rounds]
        elif len(rounds[-1]) == 1:
            rounds = rounds[:-1]
        return [pages for pages in rounds if pages]

    def list_contents(self, keys: list[bytes]) -> Contents:
        return [self._contents[key] for key in keys]
