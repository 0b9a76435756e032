"""Reads and writes seed files. A seed file lists a run's settings and faults, so that the run can be replayed
or shrunk."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from random import Random
from typing import Any, Final

from quorate.bench.verify.world.faults import Kind
from quorate.bench.verify.world.nemesis import Plan
from quorate.bench.verify.world.setting import BACKENDS, Setting
from quorate.bench.verify.world.target import Fault
from quorate.primitives.wire.ids import NodeId

FORMAT: Final = "quorate-seed"
VERSION: Final = 1
LENGTH_MAX_MS: Final = 3_600_000


class SeedFileError(ValueError):
    """The file cannot be replayed."""


@dataclass(frozen=True, slots=True)
class SeedFile:
    """The content of a seed file."""

    product: str
    """The version of Quorate that produced the run. With another version, the run may differ."""
    number: int
    setting: Setting
    plan: Plan | None
    """The faults to inject, or None to let the seed draw them."""
    digest: str
    """The digest of the run's trace, or empty if it is unknown."""
    violation: str | None = None

    def encode(self) -> str:
        """The file's text."""
        head = {
            "format": FORMAT,
            "version": VERSION,
            "product": self.product,
            "seed": self.number,
            "setting": self.setting.as_plain(),
            "digest": self.digest,
            "violation": self.violation,
        }
        faults = [
            json.dumps({"at_ms": fault.at_ms, "kind": fault.kind, "last_ms": fault.last_ms, **fault.details})
            for fault in self.plan or ()
        ]
        text = json.dumps(head, indent=1, ensure_ascii=False).removesuffix("\n}")
        return text + ',\n "faults": [\n  ' + ",\n  ".join(faults) + "\n ]\n}\n"


def decode(text: str) -> SeedFile:
    """The inverse of :meth:`SeedFile.encode`. Raises SeedFileError."""
    try:
        plain = json.loads(text)
    except RecursionError:
        raise SeedFileError("nested too deeply") from None
    except ValueError as error:
        raise SeedFileError(f"not JSON: {error}") from None
    if not isinstance(plain, dict) or plain.get("format") != FORMAT:
        raise SeedFileError("not a seed file")
    if plain.get("version") != VERSION:
        version = plain.get("version")
        raise SeedFileError(f"the format has version {version!r}; this program reads version {VERSION}")
    try:
        setting = Setting.from_plain(plain["setting"])
        plan = tuple(
            _parse_fault(plain_fault, BACKENDS[setting.backend])
            for plain_fault in _get_typed(plain, "faults", list)
        )
        _check_nodes(plan, setting.nodes)
        return SeedFile(
            _get_typed(plain, "product", str),
            _get_typed(plain, "seed", int),
            setting,
            plan=plan,
            digest=_get_typed(plain, "digest", str),
            violation=plain.get("violation"),
        )
    except KeyError as error:
        raise SeedFileError(f"{error.args[0]!r} is missing") from None
    except (TypeError, AttributeError) as error:
        raise SeedFileError(f"malformed: {error}") from None
    except ValueError as error:
        raise SeedFileError(str(error)) from None


def _get_typed(plain: Mapping[str, Any], name: str, kind: type[Any]) -> Any:
    value = plain[name]
    if type(value) is not kind:
        raise ValueError(f"{name} is {value!r}")
    return value


def _parse_fault(plain: Any, kinds: Mapping[str, Kind]) -> Fault:
    if not isinstance(plain, dict):
        raise TypeError(f"a fault is an object, not {plain!r}")
    details = dict(plain)
    kind = details.pop("kind")
    if kind not in kinds:
        raise ValueError(f"unknown fault {kind!r}: one of {', '.join(sorted(kinds))}")
    times = [details.pop(name) for name in ("at_ms", "last_ms")]
    if any(type(one) is not int or not 0 <= one <= LENGTH_MAX_MS for one in times):
        raise ValueError(f"a fault is at {times[0]!r} for {times[1]!r} ms")
    sample_details = kinds[kind].draw(Random(0), [NodeId(number) for number in (1, 2, 3)])
    for name in sorted(sample_details.keys() - details.keys()):
        raise ValueError(f"a fault {kind!r} needs {name!r}")
    return Fault(times[0], kind, times[1], details)


def _check_nodes(plan: Plan, nodes: int) -> None:
    for fault in plan:
        named_nodes = [fault.details[name] for name in ("node",) if name in fault.details]
        named_nodes += fault.details.get("nodes", ())
        for sender, receiver in fault.details.get("pairs", ()):
            named_nodes += [sender, receiver]
        for node in named_nodes:
            if type(node) is not int or not 1 <= node <= nodes:
                raise ValueError(f"a fault is on node {node!r}; there are {nodes} nodes")
