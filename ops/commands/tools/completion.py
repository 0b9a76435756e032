"""``quorate completion``: scripts that complete command lines in bash, zsh and fish.

See [Shell completion](docs/reference/cli.md#shell-completion) for the setup. The scripts call
`quorate completion next` for each completion, so they need no update after an upgrade.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from quorate.ops.cli.app import build
from quorate.ops.cli.common import CommonOptions, connected
from quorate.ops.cli.completing import Offer, Word, offer, quote_for_bash, read_line
from quorate.ops.cli.contexts import read_contexts
from quorate.ops.cli.exits import DONE, NOT_FOUND, Failure
from quorate.ops.cli.names import names
from quorate.ops.cli.output import write_line
from quorate.ops.cli.program import App
from quorate.ops.cli.values import parse_seconds
from quorate.primitives.errors import QuorateError

app: Final = App("completion", help="Complete commands, options and names in bash, zsh and fish.")

TIMEOUT_VARIABLE: Final = "QUORATE_COMPLETION_TIMEOUT"
_DEFAULT_TIMEOUT: Final = "1s"
"""How long to wait for the cluster to list names, unless QUORATE_COMPLETION_TIMEOUT is set."""
_NAMES_MAX: Final = 200

BASH: Final = r"""# Completes quorate in bash. Put this into ~/.bashrc: source <(quorate completion bash)
_quorate() {
    local found one
    COMPREPLY=()
    found=$(command "${1/#\~\//$HOME/}" completion next --line="${COMP_LINE:0:COMP_POINT}" --word="$2" \
        2>/dev/null </dev/null)
    if [ $? -eq 3 ]; then
        compopt -o default 2>/dev/null
    elif [ -n "$found" ]; then
        while IFS= read -r one; do
            COMPREPLY+=("$one")
        done <<<"$found"
    fi
}
complete -F _quorate quorate
"""
ZSH: Final = r"""#compdef quorate
# Completes quorate in zsh. Put this into ~/.zshrc, after compinit: source <(quorate completion zsh)
_quorate() {
    local found one
    local -a values shown
    found=$(command "${${(Q)words[1]}/#\~\//$HOME/}" completion next -- \
        "${(@Q)words[2,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null </dev/null)
    if (( $? == 3 )); then
        _files
    elif [[ -n $found ]]; then
        for one in "${(@f)found}"; do
            values+=("${one%%$'\t'*}")
            shown+=("${one/$'\t'/  -- }")
        done
        if [[ $found == *$'\t'* ]]; then
            compadd -l -d shown -a -- values
        else
            compadd -a -- values
        fi
    fi
}
if [[ ${funcstack[1]} == _quorate ]]; then
    _quorate "$@"
else
    compdef _quorate quorate
fi
"""
FISH: Final = r"""# Completes quorate in fish. Put this into config.fish: quorate completion fish | source
function __quorate_complete
    set -l words (commandline -opc)
    set -l program (string replace -r '^~/' "$HOME/" -- $words[1])
    set -l current (commandline -ct | string replace -r '^[\'"]' '' | string unescape)
    set -l found (command $program completion next -- $words[2..] "$current" 2>/dev/null </dev/null)
    if test $status -eq 3
        __fish_complete_path (commandline -ct)
    else
        printf '%s\n' $found
    end
end
complete -c quorate -f -a '(__quorate_complete)'
"""


@app.command
def bash() -> None:
    """Print the script for bash.

    Example: source <(quorate completion bash)
    """
    sys.stdout.write(BASH)


@app.command
def zsh() -> None:
    """Print the script for zsh.

    Example: source <(quorate completion zsh)
    """
    sys.stdout.write(ZSH)


@app.command
def fish() -> None:
    """Print the script for fish.

    Example: quorate completion fish | source
    """
    sys.stdout.write(FISH)


@app.command
async def next(*words: str, line: str | None = None, word: str = "") -> int:
    """Print what could come next on a command line. The scripts call this.

    Exit code 3: a file name could come next.

    Parameters
    ----------
    words
        The words after "quorate", up to the one to complete.
    line
        For bash, in place of the words: the line up to the cursor.
    word
        For bash: the end of the line that each result replaces.
    """
    if line is None:
        *before, current = words or ("",)
        quote_state = ""
    else:
        (_, *before, current), quote_state = read_line(line)
    completions = offer(build(), before, current)
    if completions.files:
        return NOT_FOUND
    candidates = completions.words
    if completions.names_of:
        candidates = [
            Word(name)
            for name in await _complete_names(completions, current.removeprefix(completions.before))
        ]
    for candidate in candidates:
        text = completions.before + candidate.text
        if text.startswith(current) and text.isprintable():
            if line is not None:
                write_line(word + quote_for_bash(text[len(current) :], quote_state))
            else:
                write_line(f"{text}\t{candidate.help}" if candidate.help else text)
    return DONE


async def _complete_names(offered: Offer, prefix: str) -> list[str]:
    """Returns the matching names from the cluster, or the names of the user's contexts. Returns an empty list
    if the cluster does not answer, because an error message would garble the line that the user is typing."""
    get_option = offered.options.get

    def file(field: str) -> str | None:
        """Returns the path in option ``field`` with ``~`` expanded, which the shell has not done yet. Returns
        None unless it is a regular file, because reading a pipe or the terminal would block the shell."""
        path = os.path.expanduser(get_option(field, ""))
        return path if os.path.isfile(path) else None

    token_file = file("token_file")
    common = CommonOptions(
        url=get_option("url"),
        context=get_option("context"),
        tls_ca=file("tls_ca"),
        tls_cert=file("tls_cert"),
        tls_key=file("tls_key"),
        token_file=Path(token_file) if token_file else None,
    )
    matches: list[str] = []
    with suppress(QuorateError, Failure, OSError, ValueError, ExceptionGroup):
        if offered.names_of == "context":
            return [one.name for one in read_contexts().named.values()]
        with trio.move_on_after(parse_seconds(os.environ.get(TIMEOUT_VARIABLE) or _DEFAULT_TIMEOUT)):
            async with connected(common, tells=False) as client:
                await client.reach()
                async for name in names(client, offered.names_of, prefix):
                    matches.append(name)
                    if len(matches) == _NAMES_MAX:
                        break
    return matches
