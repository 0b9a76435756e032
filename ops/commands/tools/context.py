"""``quorate context``: names for clusters.

```sh
quorate context add production quorate://10.0.0.1:7400,10.0.0.2:7400
quorate context add test quorate://10.0.1.1:7400/team-a
quorate context use test
quorate status --context production
```

See [which cluster a command uses](docs/reference/cli.md#contexts). The contexts are stored in
`~/.config/quorate/contexts.toml`, or under `$XDG_CONFIG_HOME`. Only you can read the file. You may edit it;
letter case does not matter in its keys and names:

```toml
current = "test"

[contexts.test]
url = "quorate://10.0.1.1:7400/team-a"
tls-ca = "/home/alice/test-ca.pem"
```
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Final

from quorate.ops.cli.arguments import ContextName, Flag, GlobalFormat
from quorate.ops.cli.contexts import (
    VARIABLE,
    Context,
    check_context_name,
    contexts_file,
    edit_contexts,
    read_contexts,
)
from quorate.ops.cli.exits import DONE, Failure, UsageError, notice, reported_as
from quorate.ops.cli.output import write_rows
from quorate.ops.cli.program import App
from quorate.router.addresses import URL_ENV_VAR as URL_VARIABLE
from quorate.router.addresses import parse_url

app: Final = App("context", help="Names for clusters: add, list, use, remove.")

_COLUMNS: Final = ("name", "current", "url")


@app.command
def add(
    name: str,
    url: str,
    /,
    *,
    tls_ca: Path | None = None,
    tls_cert: Path | None = None,
    tls_key: Path | None = None,
    token_file: Path | None = None,
    replace: Flag = False,
) -> int:
    """Give a cluster a name. The first context that you add becomes the current one.

    Parameters
    ----------
    name
        The name, for --context and QUORATE_CONTEXT. Letter case does not matter.
    url
        Address of the cluster: quorate://HOST:PORT[,HOST:PORT…][/NAMESPACE].
    tls_ca
        Certificate of the cluster's CA.
    tls_cert
        Your certificate.
    tls_key
        The key of your certificate.
    token_file
        The file with your token.
    replace
        Replace a context of this name.
    """
    check_context_name(name)
    with reported_as(UsageError, ValueError):
        parse_url(url)
    file_options = (tls_ca, tls_cert, tls_key, token_file)
    files = [None if file is None else str(file.expanduser().absolute()) for file in file_options]
    with edit_contexts() as contexts:
        if name.lower() in contexts.named and not replace:
            raise Failure(f"there is a context {name} already; --replace replaces it")
        if not contexts.named:
            contexts.current = name
        contexts.named[name.lower()] = Context(name, url, *files)
        is_current = contexts.current.lower() == name.lower()
    if is_current:
        _warn_if_env_overrides()
    return DONE


@app.command
def ls(*, write: GlobalFormat = "table") -> int:
    """List the contexts. The current one is used unless an option or a variable names a cluster.

    Parameters
    ----------
    write
        Output format.
    """
    contexts = read_contexts()
    rows: list[dict[str, Any]] = [
        {"name": context.name, "current": name == contexts.current.lower(), "url": context.url}
        for name, context in sorted(contexts.named.items())
    ]
    write_rows(write, _COLUMNS, rows)
    return DONE


@app.command
def use(name: ContextName, /) -> int:
    """Make a context the current one, in every terminal.

    Exit code 3: there is no such context.

    Parameters
    ----------
    name
        The context's name.
    """
    with edit_contexts() as contexts:
        contexts.current = contexts.get(name).name
    _warn_if_env_overrides()
    return DONE


@app.command
def remove(name: ContextName, /) -> int:
    """Remove a context. The cluster itself does not change.

    Exit code 3: there is no such context.

    Parameters
    ----------
    name
        The context's name.
    """
    with edit_contexts() as contexts:
        context = contexts.get(name)
        del contexts.named[context.name.lower()]
        if contexts.current.lower() == context.name.lower():
            contexts.current = ""
            notice(f"no context is in use now; `quorate context use NAME` chooses one of {contexts_file()}")
    return DONE


def _warn_if_env_overrides() -> None:
    for variable in (URL_VARIABLE, VARIABLE):
        if os.environ.get(variable):
            notice(f"{variable} is set in this terminal, and wins over the context in use")
            return
