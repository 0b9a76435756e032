"""An index of watched keys and ranges. Finding the ranges that contain a key takes logarithmic time."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.types.etcd.wire import KEY_BYTES_MAX

AFTER_ALL_KEYS: Final = b"\xff" * (KEY_BYTES_MAX + 1)
"""A value that sorts after every valid key. It is the end of an unbounded range."""


def end_of(key: bytes, range_end: bytes) -> bytes:
    """Returns the exclusive end of a range that is given as in etcd's requests, by ``key`` and
    ``range_end``."""
    if not range_end:
        return key + b"\x00"
    return AFTER_ALL_KEYS if range_end == b"\x00" else range_end


class Span:
    """A watched range of keys, from ``start`` up to but not including ``end``, and its subscribers.

    A span of several keys is also a node of a treap: ordered by its bounds, and a heap by ``rank``."""

    __slots__ = ("end", "left", "max_end", "rank", "right", "start", "subscribers")

    def __init__(self, start: bytes, end: bytes) -> None:
        self.start: Final = start
        self.end: Final = end
        self.subscribers: Final[dict[Any, None]] = {}
        self.rank: Final = hash((start, end))
        self.left: Span | None = None
        self.right: Span | None = None
        self.max_end = end
        """The greatest end in this subtree."""

    def precedes(self, other: Span) -> bool:
        """Whether this span comes before ``other`` in the tree."""
        return self.end < other.end if self.start == other.start else self.start < other.start

    def update_max_end(self) -> Span:
        """Recomputes ``max_end`` after a child has changed. Returns this span."""
        max_end, left, right = self.end, self.left, self.right
        if left is not None and left.max_end > max_end:
            max_end = left.max_end
        if right is not None and right.max_end > max_end:
            max_end = right.max_end
        self.max_end = max_end
        return self


class SpanIndex:
    """An index of the watched keys and key ranges (spans), each with its subscribers."""

    __slots__ = ("_keys", "_ranges", "_root")

    def __init__(self) -> None:
        self._keys: Final[dict[bytes, Span]] = {}
        self._ranges: Final[dict[tuple[bytes, bytes], Span]] = {}
        self._root: Span | None = None

    def add(self, start: bytes, end: bytes, subscriber: object) -> Span:
        """Adds a subscriber to the span from ``start`` to ``end``, and returns that span."""
        is_key = end == start + b"\x00"
        span = self._keys.get(start) if is_key else self._ranges.get((start, end))
        if span is None:
            span = Span(start, end)
            if is_key:
                self._keys[start] = span
            else:
                self._ranges[start, end] = span
                self._root = _insert(self._root, span)
        span.subscribers[subscriber] = None
        return span

    def remove(self, span: Span, subscriber: object) -> None:
        """Removes a subscriber from its span, and drops the span if it has no subscriber left."""
        del span.subscribers[subscriber]
        if span.subscribers:
            return
        if self._keys.get(span.start) is span:
            del self._keys[span.start]
        else:
            del self._ranges[span.start, span.end]
            self._root = _remove(self._root, span)

    def find_containing(self, key: bytes) -> list[Span]:
        """Returns the spans that contain ``key``."""
        span = self._keys.get(key)
        spans = [] if span is None else [span]
        _collect_containing(self._root, key, spans)
        return spans

    def all(self) -> list[Span]:
        """All spans."""
        return [*self._keys.values(), *self._ranges.values()]


def _collect_containing(node: Span | None, key: bytes, spans: list[Span]) -> None:
    while node is not None and key < node.max_end:
        _collect_containing(node.left, key, spans)
        if key < node.start:
            return
        if key < node.end:
            spans.append(node)
        node = node.right


def _insert(node: Span | None, span: Span) -> Span:
    """Inserts a span into a subtree, and returns its new root."""
    if node is None:
        return span
    if span.precedes(node):
        child = _insert(node.left, span)
        node.left = child
        if child.rank > node.rank:
            node.left = child.right
            child.right = node.update_max_end()
            return child.update_max_end()
    else:
        child = _insert(node.right, span)
        node.right = child
        if child.rank > node.rank:
            node.right = child.left
            child.left = node.update_max_end()
            return child.update_max_end()
    return node.update_max_end()


def _remove(node: Span | None, span: Span) -> Span | None:
    """Removes a span from a subtree, and returns its new root."""
    if node is None:
        return None
    if node is span:
        return _merge(node.left, node.right)
    if span.precedes(node):
        node.left = _remove(node.left, span)
    else:
        node.right = _remove(node.right, span)
    return node.update_max_end()


def _merge(left: Span | None, right: Span | None) -> Span | None:
    if left is None:
        return right
    if right is None:
        return left
    if left.rank > right.rank:
        left.right = _merge(left.right, right)
        return left.update_max_end()
    right.left = _merge(left, right.left)
    return right.update_max_end()
