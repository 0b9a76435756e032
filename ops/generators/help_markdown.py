"""Turns the plain text of ``--help`` into Markdown."""

from __future__ import annotations

import re
from textwrap import fill
from typing import Final

from quorate.ops.generators.page_text import WIDTH, relativize_links

_EXAMPLE_PREFIX: Final = "Example: "
"""The prefix of a help paragraph that is an example command line."""
_LITERAL: Final = re.compile(
    r"""
      `[^`]+`
    | (?<!\w)'[^']*'(?!\w)
    | (?<!\w)"[^"]*"
    | (?<!\S)-w\ (?:jsonl|json|simple)\b
    | (?<![^\s(])--?[a-z][a-z0-9-]*
    | (?<!\S)--?(?=[\s.,])
    | [^\s(]*(?:[_*<>@$={]|://)\S*?(?=[.,:;)]*(?:\s|$))
    | docs/\S+\.md
    """,
    re.VERBOSE,
)
"""Matches text that must be shown literally: quoted words, options, dashes, and words with symbols, such as
variables and URLs. Markdown would alter some of it unless it is marked as code."""
_UNBREAKABLE: Final = re.compile(r"\[[^]]+\]\([^)]+\)|`[^`]+`| (?=(?:\d+[.)]|[-+#]) )")
"""Matches text in which a line must not break: links and inline code. It also matches a space before a list
marker such as "1." or "-", because Markdown would start a list if the line broke there."""


def help_to_paragraphs(text: str) -> list[str]:
    """Returns the paragraphs of a help text as Markdown."""
    converted = []
    for paragraph in text.split("\n\n"):
        line = " ".join(paragraph.split())
        is_example = line.startswith(_EXAMPLE_PREFIX)
        converted.append(
            f"```sh\n{line.removeprefix(_EXAMPLE_PREFIX)}\n```"
            if is_example
            else wrap_markdown(mark_literals(line))
        )
    return converted


def mark_literals(text: str) -> str:
    """Marks the literal parts of a text as code, and links the pages that it names."""
    return _LITERAL.sub(lambda match: _format_literal(match[0]), text)


def _format_literal(literal: str) -> str:
    if literal.startswith("docs/"):
        return relativize_links(f"[{literal}]({literal})")
    return "`{}`".format(literal.strip('`"'))


def wrap_markdown(text: str, indent: str = "") -> str:
    """Wraps a paragraph of Markdown. ``indent`` begins each line but the first."""
    protected = _UNBREAKABLE.sub(lambda match: match[0].replace(" ", "\0"), text)
    lines = fill(protected, WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
    return lines.replace("\0", " ")
