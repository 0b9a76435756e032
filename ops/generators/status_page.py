"""Writes ``docs/reference/status.generated.md`` from the types that ``quorate status`` prints.

Each type gets a table of its keys. The type's docstring goes above the table, and each key's docstring fills
the "Meaning" column. A ``TypedDict`` in the functional syntax has no place for key docstrings, so its
docstring ends with a list item for each key. Docstrings may have Markdown links from the root of the
repository.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from inspect import cleandoc
from pathlib import Path
from typing import Final, NamedTuple

from quorate.ops.generators.help_markdown import wrap_markdown
from quorate.ops.generators.model import REFERENCE, Module, Unsupported, read_module, read_variables
from quorate.ops.generators.page_text import relativize_links

HEAD: Final = """# Status fields

<!-- `make generated` writes this page from router/wire/status.py and ops/commands/cluster/condition.py. -->

Use this page to read the output of [`quorate status --write json`](commands.generated.md#status) in a script:

```sh
quorate status --write json | jq -r '.health[] | "\\(.weight): \\(.text)"'
```

The output is one object. It has the [health of the cluster](#health-of-the-cluster), the
[state of the answering node](#state-of-the-answering-node) and, with `--hashes`, a
[comparison of replicas](#comparison-of-replicas). An optional field may be missing, for example because the
node runs an older release. Later releases may add fields, but do not rename them or change their types."""
PARTS: Final = {
    "Health of the cluster": ("quorate.ops.commands.cluster.condition", "Verdict"),
    "State of the answering node": ("quorate.router.wire.status", "NodeStatus"),
    "Comparison of replicas": ("quorate.router.wire.status", "Hashes"),
}
"""Maps each heading to the module and name of the type that declares its top-level keys."""
_JSON_TYPES: Final = {
    "bool": "boolean",
    "int": "integer",
    "NodeId": "integer",
    "float": "number",
    "str": "string",
    "Row": "object",
}
_KEY_ITEM: Final = re.compile(r"^- ``(\w+)``: (.*)$", re.MULTILINE)


class Field(NamedTuple):
    """A key of a ``TypedDict``."""

    name: str
    annotation: ast.expr
    module: Module
    doc: str
    is_total: bool
    """Whether the ``TypedDict`` has ``total=True``. If so, the key is required unless it is marked
    ``NotRequired``."""


class Record(NamedTuple):
    """A parsed ``TypedDict``: its docstring, its inherited keys and its own keys."""

    doc: str
    inherited: list[Field]
    own: list[Field]


def files() -> dict[Path, str]:
    parts = [HEAD]
    for title, (module, name) in PARTS.items():
        record = read_record(read_module(module), name)
        parts += [f"## {title}", *object_section(record.doc, [*record.own, *record.inherited], "")]
    return {REFERENCE / "status.generated.md": "\n\n".join(parts) + "\n"}


def read_record(using_module: Module, used_name: str) -> Record:
    """Reads the ``TypedDict`` that the module ``using_module`` refers to as ``used_name``."""
    defining_module, name = using_module.origin(used_name)
    module = read_module(defining_module)
    for node in module.body:
        if isinstance(node, ast.ClassDef) and node.name == name:
            bases = [
                read_record(module, base) for base in map(ast.unparse, node.bases) if base != "TypedDict"
            ]
            own_fields = [
                Field(
                    declaration.name, declaration.annotation, module, declaration.doc, is_total(node.keywords)
                )
                for declaration in read_variables(node.body)
                if declaration.annotation is not None
            ]
            inherited = [field for base in bases for field in (*base.own, *base.inherited)]
            return Record(ast.get_docstring(node) or "", inherited, own_fields)
    for variable in read_variables(module.body):
        match variable.value:
            case ast.Call(args=[_, ast.Dict(keys=keys, values=values)], keywords=call_keywords) if (
                variable.name == name
            ):
                docs = dict(_KEY_ITEM.findall(variable.doc))
                names = [str(key.value) for key in keys if isinstance(key, ast.Constant)]
                own_fields = [
                    Field(key, value, module, docs.get(key, ""), is_total(call_keywords))
                    for key, value in zip(names, values, strict=True)
                ]
                return Record(cleandoc(_KEY_ITEM.sub("", variable.doc)), [], own_fields)
    raise Unsupported(f"the status has a value of type {name}, which is neither plain nor a TypedDict")


def is_total(keywords: list[ast.keyword]) -> bool:
    return all(ast.unparse(one) != "total=False" for one in keywords)


def object_section(doc: str, fields: list[Field], prefix: str) -> Iterator[str]:
    """Yields the description and table of a JSON object, followed by the tables of its nested objects.
    ``prefix`` is the object's path."""
    for paragraph in doc.strip().split("\n\n"):
        if paragraph.startswith("- "):
            yield "\n".join(wrap_markdown(markdown(item), "  ") for item in re.split(r"\n(?=- )", paragraph))
        else:
            yield wrap_markdown(markdown(paragraph))
    rows, nested = ["| Field | Type | Meaning |", "|---|---|---|"], []
    for field in fields:
        path, name_cell = prefix + field.name, f"`{field.name}`"
        if not field.doc:
            raise Unsupported(f"the key {path} of the status has no docstring")
        if name := nested_record_name(field.annotation):
            nested.append((path, read_record(field.module, name)))
            name_cell = f"[{name_cell}](#{path.replace('.', '')})"
        kind = json_type(field.annotation) + ("" if field.is_total else ", optional")
        rows.append(f"| {name_cell} | {kind} | {markdown(field.doc)} |")
    yield "\n".join(rows)
    for path, record in nested:
        yield f"### {path}"
        yield from object_section(record.doc, [*record.inherited, *record.own], f"{path}.")


def markdown(text: str) -> str:
    return relativize_links(" ".join(text.split()).replace("``", "`"))


def nested_record_name(annotation: ast.expr) -> str | None:
    """Returns the name of the ``TypedDict`` in an annotation, or None if there is none."""
    names = (node.id for node in ast.walk(annotation) if isinstance(node, ast.Name))
    return next((name for name in names if name not in (*_JSON_TYPES, "NotRequired", "list", "dict")), None)


def json_type(annotation: ast.expr) -> str:
    """Describes a type annotation in JSON terms, such as "array of strings"."""
    match annotation:
        case ast.Subscript(value=ast.Name(id="NotRequired"), slice=inner):
            return f"{json_type(inner)}, optional"
        case ast.Subscript(value=ast.Name(id="list"), slice=inner):
            return f"array of {json_type(inner).split()[0]}s"
        case ast.BinOp(left=left, right=right):
            return f"{json_type(left)} or {json_type(right)}"
        case ast.Constant(value=None):
            return "null"
        case _:
            return _JSON_TYPES.get(ast.unparse(annotation), "object")
