"""Writes ``docs/reference/errors.generated.md`` from the docstrings of the public errors."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, cast

from quorate.ops.cli.exits import CONDITION, LOST, explain
from quorate.ops.generators import grpc_rules
from quorate.ops.generators.model import REFERENCE, class_of, is_private, public_objects
from quorate.ops.generators.page_text import ROLE, bullets, markdown, page, paragraph, slug
from quorate.primitives.errors import QuorateError, Retry
from quorate.primitives.handles.steps import ConditionFailed
from quorate.shards.frontends.api.errors import describe_error, make_failure
from quorate.shards.frontends.grpc.wire.status import Status

HEAD: Final = """\
# Errors

This page lists Quorate's errors, what to do about each, and whether the call may have taken
effect. All are exported by `quorate`, and derive from [`QuorateError`](#quorateerror).

```python
try:
    await client.counter("visits").add(1)
except quorate.QuorateError as error:
    if error.retry is not quorate.Retry.SAFE:
        raise
    ...  # Nothing was added: wait, then try again.
```

You need no retry loop for a lost connection or a leader change: the client resends the call, and it takes
effect once. A condition that does not hold is a result, not an error: `replace` returns `False`, and
`try_acquire` returns `None`. Invalid arguments raise Python's own `TypeError` or `ValueError`.

## Whether to retry

Each error has an attribute `retry`, which is a `quorate.Retry`:"""
CAVEATS: Final = """\
A bulk call such as `put_many` or `clear` may send several commands. Once one of them may have taken effect,
every error of the call is `AMBIGUOUS` and has exit code 6, whatever its class says below. A write that your
program cancels, as by a timeout, may or may not take effect.

## Error classes

A command that fails with an error has its [exit code](docs/reference/cli.md#exit-codes). Programs in
[other languages](docs/use/languages.md) get its gRPC status, together with the error's name."""
GRPC_ONLY: Final = """\
## Errors of the gRPC API only

Python has built-in exceptions for these, or a more general class."""
OTHER_EXITS: Final = {
    "BrokenBarrier": f"; {CONDITION} from `quorate barrier wait`",
    "QueueFull": f"; {CONDITION} from `quorate queue offer`",
    **dict.fromkeys(("SessionLost", "Deposed"), f"; {LOST} if it stopped the program of a `run` command"),
}
"""Extra text for the "Exit code" line of each error that some commands report with a different exit code."""
STATUSES: Final = {code: name for name, code in vars(Status).items() if type(code) is int}


def files() -> dict[Path, str]:
    errors = public_errors()
    parts = [HEAD, bullets(retry_items()), CAVEATS]
    parts += [part for kind in errors.values() for part in error_entry(kind)]
    parts += [
        GRPC_ONLY,
        bullets(
            f"`{name}` ({grpc_status(name)}): {grpc_rules.ERROR_DOCS[name]}" for name in grpc_rules.ERRORS
        ),
    ]
    return {REFERENCE / "errors.generated.md": page("the docstrings of the errors", *parts)}


def public_errors() -> dict[str, type[QuorateError]]:
    """The errors that ``quorate`` exports, in alphabetical order."""
    return {
        name: kind
        for name, kind in sorted(public_objects().items())
        if isinstance(kind, type) and issubclass(kind, QuorateError)
    }


def link_to_error(name: str) -> str:
    """Returns a Markdown link to an error's entry, or plain inline code if ``name`` is not a public error."""
    return f"[`{name}`](#{slug(name)})" if name in public_errors() else f"`{name}`"


def to_markdown(docstring: str) -> str:
    def link_reference(match: re.Match[str]) -> str:
        return link_to_error(match[2].rpartition(".")[2] if match[1] else match[2])

    return ROLE.sub(link_reference, markdown(docstring))


def retry_items() -> Iterator[str]:
    """Yields a list item for each value of ``retry``, with the errors that have that value."""
    for value in class_of(Retry).fields:
        names = [name for name, kind in public_errors().items() if kind.retry is Retry[value.name]]
        yield f"**`{value.name}`**: {to_markdown(value.doc)} {', '.join(map(link_to_error, names))}."


def grpc_status(kind: str) -> str:
    """The name of the gRPC status of a kind of error."""
    return f"`{STATUSES[make_failure({'kind': kind, 'message': '', 'retry': Retry.NEVER}).code]}`"


def error_entry(kind: type[QuorateError]) -> Iterator[str]:
    """Yields the paragraphs about one error."""
    # Skip __init__, whose parameters differ by class. These `args` suit all errors.
    error = kind.__new__(kind, "", "", "", "")
    source, name = class_of(cast(type, kind)), kind.__name__
    properties = [one for one in source.methods if "property" in one.decorators and not is_private(one.doc)]
    members = [(one.name, one.doc) for one in source.attributes] + [(one.name, one.doc) for one in properties]
    exit_code = explain(error)[0]
    grpc = grpc_status(name) if describe_error(error)["kind"] == name else ""
    if kind is ConditionFailed:
        exit_code, grpc = CONDITION, f"{grpc_status('NotApplied')}, with the name `NotApplied` and no `cause`"
    yield f"### {name}"
    yield from map(paragraph, to_markdown(source.doc).split("\n\n"))
    yield bullets(
        [
            f"Base class: {link_to_error(kind.__bases__[0].__name__)}",
            f"Retry: [`{kind.retry.name}`](#whether-to-retry)",
            f"Exit code: {exit_code}{OTHER_EXITS.get(name, '')}",
            f"gRPC status: {grpc}" if grpc else "",
            *(f"Attribute `{member}`: {to_markdown(doc)}" for member, doc in members),
        ]
    )
