"""Writes ``docs/reference/settings.generated.md`` from the options in ``ops/nodes/options.py``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from quorate.ops.cli import contexts, tracing
from quorate.ops.cli.program import Argument, Command
from quorate.ops.commands.cluster.start import serve
from quorate.ops.commands.tools import completion
from quorate.ops.generators.model import REFERENCE, ROOT, Unsupported
from quorate.ops.generators.page_text import (
    bullets,
    flags_as_code,
    page,
    paragraph,
    slug,
    split_into_sections,
    table,
)
from quorate.ops.nodes import database
from quorate.ops.nodes.options import DECLARED_OPTIONS, flag_of
from quorate.ops.proxy import running as proxy
from quorate.primitives.runtime import checks
from quorate.router import addresses, tokens
from quorate.router.tls.certificates import ENVIRONMENT as TLS
from quorate.shards.runtime.process.config import SALT_VARIABLE

HEAD: Final = """\
# Settings

This page lists every setting of a node, and the [environment variables](#environment-variables) of nodes,
clients and commands. [Configure a node](docs/run/configure.md) is the guide.

Each heading is a key of the settings file. The same name after `--` is a flag of `quorate serve`, so
`groups = 32` in the file means `--groups 32`. A flag overrides the file. A duration is a number of
seconds, or has a unit: `250ms`, `5s`, `10m`, `1h`."""
SECTIONS: Final = {
    "name": "Identity and addresses",
    "cluster": "Bootstrap and membership",
    "tls_cert": "Security",
    "backup": "Operation",
    "slow_ms": "Logs and traces",
    "etcd": "etcd API",
    "database": "PostgreSQL",
    "config": "Flags without a key",
}
"""Maps the first option of each section to the section's title."""
GUIDES: Final = {
    "Identity and addresses": "See [Addresses](docs/run/configure.md#addresses).",
    "Bootstrap and membership": "See [Bootstrap a cluster](docs/run/configure.md#bootstrap-a-cluster).",
    "Security": "See the [security guide](docs/run/security.md).",
    "Logs and traces": "See the [monitoring guide](docs/run/monitor.md).",
    "etcd API": "See the [guide to the etcd API](docs/use/etcd.md). Use the same limits on all nodes.",
    "PostgreSQL": "See the [guide to running on PostgreSQL](docs/run/postgres.md).",
}
BACKEND_NOTES: Final = {
    None: "",
    "raft": "Cannot be used with `--database`",
    "database": "Needs `--database`",
}
_HELP_AND_DEFAULT: Final = re.compile(r"(.*?)(?: (Default: .*|Required.*)\.)?")


def files() -> dict[Path, str]:
    command = Command(serve, "serve")
    options = {one.field: one for one in command.options.values()}
    sections = split_into_sections({name: options[name] for name in (*DECLARED_OPTIONS, *options)}, SECTIONS)
    contents = (
        f"[{title}](#{slug(title)}): {', '.join(map(link_to_setting, arguments))}"
        for title, arguments in sections.items()
    )
    parts = [HEAD, bullets(contents)]
    for title, section_options in sections.items():
        parts += [f"## {title}", paragraph(GUIDES.get(title, ""))]
        parts += [part for one in section_options for part in setting_entry(one)]
    return {REFERENCE / "settings.generated.md": page("ops/nodes/options.py", *parts, *environment_section())}


def link_to_setting(option: Argument) -> str:
    return f"[`{flag_of(option.field)}`](#{flag_of(option.field)})"


def setting_entry(option: Argument) -> Iterator[str]:
    """Yields the paragraphs about one setting. The last sentence of its help may state the default."""
    match = _HELP_AND_DEFAULT.fullmatch(flags_as_code(option.help))
    assert match is not None
    key, declared = flag_of(option.field), DECLARED_OPTIONS.get(option.field)
    flag = f"`--{key}`" if option.flag else f"`--{key} {option.metavar}`"
    yield f"### {key}"
    yield paragraph(match[1])
    yield bullets(
        [
            f"Flag: {flag}" + (". In a file, give several values as a list" if option.repeats else ""),
            match[2] or f"Default: {'off' if option.flag else 'none'}",
            "" if declared is None else BACKEND_NOTES[declared.only],
        ]
    )


def check_variable_in(path: str, variable: str) -> str:
    """Returns ``variable`` after checking that the file at ``path`` mentions it; otherwise raises
    Unsupported. Use it for environment variables that have no Python constant."""
    if f'"{variable}"' not in (ROOT / path).read_text(encoding="utf-8"):
        raise Unsupported(f"{path} does not read {variable}")
    return variable


def environment_section() -> Iterator[str]:
    """Yields the paragraphs of the section about environment variables."""
    readers = {
        "Read by nodes": {
            database.DATABASE_VARIABLE: "The default of [`database`](#database)",
            SALT_VARIABLE: "For repeatable tests: a new cluster's salt for hashing keys, in hexadecimal",
        },
        "Read by clients and commands": {
            addresses.URL_ENV_VAR: "The cluster's URL, as in `quorate://n1:7400,n2:7400/shop`",
            TLS["ca"]: "The file with the certificate of the cluster's CA",
            TLS["cert"]: "The file with the client's certificate",
            TLS["key"]: "The file with that certificate's key",
            tokens.TOKEN: "The user's token",
            tokens.TOKEN_FILE: "The file with the user's token",
            tokens.PLAINTEXT: "`1` permits sending a token to another host without TLS",
            checks.REFINEMENTS_VARIABLE: (
                "`off` turns off the Python client's [refinements](compatibility.md#refinements)"
            ),
        },
        "Read by commands only": {
            contexts.VARIABLE: f"The name of the context to use, unless `{addresses.URL_ENV_VAR}` is set",
            tracing.VARIABLE: "The share of calls to trace, from `0` to `1`",
            check_variable_in(
                "ops/cli/exits.py", "QUORATE_DEBUG"
            ): "If set, an error also prints its traceback",
            completion.TIMEOUT_VARIABLE: "How long shell completion waits for the cluster, as in `3s`",
        },
        "Read by Go and Java clients": {
            check_variable_in(
                "router/languages/go/child.go", "QUORATE_PROGRAM"
            ): "The path of the `quorate` command",
            check_variable_in(
                "router/languages/go/route.go", "QUORATE_PROXY"
            ): "The address of a running proxy to use",
            proxy.SECRET_VARIABLE: "That proxy's secret. `quorate proxy` reads it, too",
            proxy.SECRET_FILE_VARIABLE: "The file with that secret. `quorate proxy` reads it, too",
        },
    }
    yield "## Environment variables"
    yield "An argument, flag or key overrides its variable. A node's other settings have no variables."
    for title, meanings in readers.items():
        yield f"### {title}"
        yield table(("Variable", "Meaning"), ((f"`{name}`", meaning) for name, meaning in meanings.items()))
