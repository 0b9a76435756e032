"""An index of watched keys and ranges. Finding the ranges that contain a key takes logarithmic time."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.types.etcd.wire import KEY_BYTES_MAX

BEHIND_ALL: Final = b"\xff" * (KEY_BYTES_MAX + 1)
"""A value that sorts after every valid key. It is the end of an unbounded range."""


def end_of(key: bytes, range_end: bytes) -> bytes:
    """Returns the exclusive end of a range that is given as in etcd's requests, by ``key`` and
    ``range_end``."""
    if not range_end:
        return key + b"\x00"
    return BEHIND_ALL if range_end == b"\x00" else range_end


class Span:
    """A watched range of keys, from ``start`` up to but not including ``end``, and its subscribers.

    A span of several keys is also a node of a treap: ordered by its bounds, and a heap by ``rank``."""

    __slots__ = ("end", "followers", "left", "rank", "reach", "right", "start")

    def __init__(self, start: bytes, end: bytes) -> None:
        self.start: Final = start
        self.end: Final = end
        self.followers: Final[dict[Any, None]] = {}
        self.rank: Final = hash((start, end))
        self.left: Span | None = None
        self.right: Span | None = None
        self.reach = end
        """The greatest end in this subtree."""

    def precedes(self, other: Span) -> bool:
        """Whether this span comes before ``other`` in the tree."""
        return self.end < other.end if self.start == other.start else self.start < other.start

    def measured(self) -> Span:
        """Recomputes ``reach`` after a child has changed. Returns this span."""
        reach, left, right = self.end, self.left, self.right
        if left is not None and left.reach > reach:
            reach = left.reach
        if right is not None and right.reach > reach:
            reach = right.reach
        self.reach = reach
        return self


class Spans:
    """An index of the watched keys and key ranges (spans), each with its subscribers."""

    __slots__ = ("_keys", "_ranges", "_root")

    def __init__(self) -> None:
        self._keys: Final[dict[bytes, Span]] = {}
        self._ranges: Final[dict[tuple[bytes, bytes], Span]] = {}
        self._root: Span | None = None

    def add(self, start: bytes, end: bytes, follower: object) -> Span:
        """Adds a subscriber to the span from ``start`` to ``end``, and returns that span."""
        is_key = end == start + b"\x00"
        span = self._keys.get(start) if is_key else self._ranges.get((start, end))
        if span is None:
            span = Span(start, end)
            if is_key:
                self._keys[start] = span
            else:
                self._ranges[start, end] = span
                self._root = _with(self._root, span)
        span.followers[follower] = None
        return span

    def remove(self, span: Span, follower: object) -> None:
        """Removes a subscriber from its span, and drops the span if it has no subscriber left."""
        del span.followers[follower]
        if span.followers:
            return
        if self._keys.get(span.start) is span:
            del self._keys[span.start]
        else:
            del self._ranges[span.start, span.end]
            self._root = _without(self._root, span)

    def containing(self, key: bytes) -> list[Span]:
        """Returns the spans that contain ``key``."""
        span = self._keys.get(key)
        found = [] if span is None else [span]
        _find(self._root, key, found)
        return found

    def all(self) -> list[Span]:
        """All spans."""
        return [*self._keys.values(), *self._ranges.values()]


def _find(node: Span | None, key: bytes, found: list[Span]) -> None:
    while node is not None and key < node.reach:
        _find(node.left, key, found)
        if key < node.start:
            return
        if key < node.end:
            found.append(node)
        node = node.right


def _with(node: Span | None, span: Span) -> Span:
    """Inserts a span into a subtree, and returns its new root."""
    if node is None:
        return span
    if span.precedes(node):
        child = _with(node.left, span)
        node.left = child
        if child.rank > node.rank:
            node.left = child.right
            child.right = node.measured()
            return child.measured()
    else:
        child = _with(node.right, span)
        node.right = child
        if child.rank > node.rank:
            node.right = child.left
            child.left = node.measured()
            return child.measured()
    return node.measured()


def _without(node: Span | None, span: Span) -> Span | None:
    """Removes a span from a subtree, and returns its new root."""
    if node is None:
        return None
    if node is span:
        return _joined(node.left, node.right)
    if span.precedes(node):
        node.left = _without(node.left, span)
    else:
        node.right = _without(node.right, span)
    return node.measured()


def _joined(left: Span | None, right: Span | None) -> Span | None:
    if left is None:
        return right
    if right is None:
        return left
    if left.rank > right.rank:
        left.right = _joined(left.right, right)
        return left.measured()
    right.left = _joined(left, right.left)
    return right.measured()
