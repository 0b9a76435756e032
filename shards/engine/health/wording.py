"""The type of a health finding, and helpers that name nodes and groups in its text."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.router.wire.answers import ClusterMember
from quorate.shards.engine.health.facts import NodeRow
from quorate.shards.replica.system.hosts import host_of_node

GROUPS_NAMED_MAX: Final = 6
_GROUP_LIST: Final = re.compile(r"(?<= groups) \([\d, …]+\)")
_NUMBER: Final = re.compile(r"(?<![^\s(])(?<![Gg]roup )\d[\d,]*(?:\.\d+)?(?<!,)(?![.:,-]?\d)")
"""Matches a number at the start of a word, unless it is a group id or part of an address, a date or a
version."""


class Reason(NamedTuple):
    """A finding about the cluster's health, in words for an operator."""

    weight: str
    """The severity. ``bad`` means that calls wait or fail. ``warning`` means that one more failure may make
    calls wait or fail. ``info`` needs no action."""
    text: str
    more: str = ""
    """The consequence of the finding, or advice on what to do about it."""
    page: str = ""
    """The dashboard page that has the details."""
    names_data: bool = False
    """Whether the text names a namespace or a primitive. Metrics must not expose such names."""
    delays: bool = False
    """Whether this problem can keep a command waiting. The finding must then name the node and the remedy;
    see ``waits.py``."""
    figures: str = ""
    """An extra sentence with measurements, such as the progress of a copy. Metrics omit this sentence."""

    @property
    def details(self) -> str:
        """The text that is shown after the headline ``text``: the consequence or advice, and the
        measurements."""
        return f"{self.more} {self.figures}".strip()


def mask_numbers(text: str) -> str:
    """Replaces each measurement in ``text`` with ``N``, so that the text can be a metric's label. Prometheus
    treats a changed label as a new series, which would restart the alert's pending period."""
    return _NUMBER.sub("N", _GROUP_LIST.sub("", text))


def collapse_to_hosts(names: Sequence[str], nodes: Sequence[NodeRow | ClusterMember]) -> list[str]:
    """Shortens a list of node ``names``: if the list has all nodes of a host, the host's name replaces them.
    ``nodes`` lists all nodes of the cluster."""
    partial_hosts = {host_of_node(node["name"]) for node in nodes if node["name"] not in names}
    return list(
        dict.fromkeys(name if host_of_node(name) in partial_hosts else host_of_node(name) for name in names)
    )


def format_groups(group_ids: Sequence[int]) -> str:
    if len(group_ids) == 1:
        return f"Group {group_ids[0]}"
    id_list = ", ".join(map(str, group_ids[:GROUPS_NAMED_MAX]))
    return f"{len(group_ids)} groups ({id_list}{' …' if len(group_ids) > GROUPS_NAMED_MAX else ''})"


def format_sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:].removesuffix('.')}."


def join_names(names: Sequence[str]) -> str:
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"
