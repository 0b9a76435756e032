"""Draws the source of a module with up to four versions of a state machine.

In the patterns, ``$word`` stands for a random pattern of that kind. Each module uses only some of them, so
that a few patterns meet often. Tables stay small and values shallow, because plain Python has no limits.
"""

from __future__ import annotations

import re
from random import Random
from textwrap import indent

KEYS = (-1, 0, 300, b"a", "", "a")
VALUES = (0, 1, 5, 7, True, None, 0.5, "text", b"", [1], {"z": [], "a": 2})
COMMANDS = ("first", "second", "third")

READS = (
    "$table[$key]",
    "$table.get($key)",
    "$table.get($key, 3)",
    "($key in $table)",
    "bool($table)",
    "list($table)",
    "[k for k, _ in $table.items(0, 'a', reverse=True)]",
)
IN_EVERY_MODULE = (
    "$table[$key] = $value",
    "if self.session and key not in self.holders:\n    self.hold()\n    self.holders[key] = self.session",
)
WRITES = (
    "$table[self.count($table)] = $value",
    "$table[$key] += 1",
    "del $table[$key]",
    "seen.append($table.pop($key))",
    "rows = $table",
    "$table['list'] = row = [1]\nrow.append(2)\nlist.append($table.get('list', []), 3)",
    "for k, v in list($table.items()):\n    $table[k] = [len(repr(v))]",
    "for k, v in rows.items():\n    rows[k] = len(repr(v))",
    "seen.append($value)",
    "self.emit($key, $value)",
    "if $read:\n    raise quorate.CommandRefused(repr(key))",
    "self.cancel(self.timers.get($key, b''))",
    "for _, timer in self.timers.items():\n    self.cancel(timer)",
    "if key in self.holders:\n    self.unhold(self.holders.pop(key))",
    "seen.append([k for k, holder in self.holders.items() if holder == self.session])",
)
CALLS = (
    "seen.append(self.$helper($key, $value))",
    "self.timers[$key] = self.after($delay, self.$helper, $key, $value)",
)
# Half of the modules lack these, because below feature level 14 they fail a call before it does much.
NEWER_READS = (
    "len($table)",
    "list($table.keys())",
    "repr(list($table.values()))[:60]",
    "list(reversed($table))",
    "list(dict($table))",
    "list({**$table})",
    "repr($table.copy())[:60]",
    "($table == $table)",
    "($table != {})",
    "(value in $table.values())",
)
NEWER_WRITES = (
    "seen.append($table.setdefault($key, $value))",
    "seen.append(list($table.popitem()))",
    "$table.update({$key: $value}, a=value)",
    "$table.update([($key, $value)])",
    "$table.update($table)",
    "$table.setdefault($key, []).append(key)",
    "rows |= {$key: $value}",
    "$table.clear()",
    "self.cancel($value)",
)
# For modules with `version=`. Only a leaf goes into a new row, so rows neither get deeper nor have cycles.
NEW_ROWS = ("[0]", "{'z': [], 'a': 2}", "[[1], {'z': []}]", "{'z': leaf($row)}", "[leaf($row)] * 2")
ROWS = ("$table.get($key)", "rows.get(key)", "$table.setdefault($key, [[]])", "value")
IN_PLACE = (
    "change(leaf($row))",
    "seen.append(change($row))",
    "$table[$key] += [1]",
    "$table[$key] = $row",
    "$table[$key] = $table[$key] = row = $new\nchange(row)",
    "row = $new\n$table.setdefault($key, row)\nchange(row)",
    "one, other = rows.get(key), rows.get($key)\nrows[key] = change(one)\nrows[$key] = change(other)",
    "row = rows.get(key)\nrows[key] = $new\nchange(row)",
    "row = rows.get(key)\nrows.pop(key, None)\nchange(row)",
    "row = change(rows.pop(key, []))\nrows[$key] = row\nchange(row)",
    "row = leaf($row)\nrow.append(9)\nseen.append(repr($row))\nrow.pop()",
    "seen.append(leaf($row) is leaf($row))",
    "for row in $table.values():\n    change(row)",
    "for _, row in $table.items(0, 'b', reverse=True):\n    change(leaf(row))",
    "for k in rows:\n    change(rows[k])",
    "for row in $table.copy().values():\n    change(row)",
    "for row in rows.values():\n    seen.append(repr(row))\n    change(rows.get($key))",
    "for row in rows.values():\n    change(row)\n    rows[next(reversed(rows))] = [5]",
)
FUNCTIONS = """\
def leaf(row):
    if isinstance(row, dict):
        return leaf(row.get('z'))
    if not isinstance(row, list):
        return []
    return leaf(row[0]) if row and isinstance(row[0], list) else row
def change(row):
    if isinstance(row, dict):
        row['a'] = row.pop('a', 0) + 1
    elif isinstance(row, list):
        row.append(len(repr(row)))
        del row[2:-2]
    return row
"""

# Timers and sessions have other numbers on each host, so `show` leaves the numbers out.
COMMON = """\
timers = quorate.StateTable()
holders = quorate.StateTable()
def count(self, table):
    table['count'] = table.get('count', 0) + 1
    return table['count'] % 4
def session_ended(self, session):
    for key, holder in list(self.holders.items()):
        if holder == session:
            del self.holders[key]
            self.outer(key, 'ended')
    self.emit('ended')
@quorate.command
def forget_holders(self):
    for key in list(self.holders):
        del self.holders[key]
@quorate.query
def list_timers(self):
    return [timer for _, timer in self.timers.items()]
@quorate.command
def cancel_all(self, timers):
    for timer in timers:
        self.cancel(timer)
@quorate.query
def show(self):
    rows = [[[k, v] for k, v in table.items()] for table in self.tables()]
    return [self.VERSION, rows, list(self.timers), [[k, self.is_alive(v)] for k, v in self.holders.items()]]\
"""


def block(head, *lines):
    return head + "\n" + indent("\n".join(lines), "    ")


class Module:
    """Has the classes ``V1``, ``V2`` and so on. A version's conversion, if any, is ``convert_VERSION``.

    Commands use the helper ``outer``, which uses ``inner``. So a chain of timers has at most two links.

    With ``declares``, the versions from ``first_declared`` on say ``version=``, and convert with ``from_N``.
    The methods of all versions then change rows in place.
    """

    def __init__(self, seed, delays=(1, 2, 5), *, declares=False):
        self.random = random = Random(seed)
        self.name = f"declared_{seed}" if declares else f"drawn_{seed}"
        self.versions = random.choice((1, 2, 3, 3, 4, 4))
        self._styles = random.choice((["manual"], ["manual", "super", "super and branch", "branches"]))
        is_newer = seed % 2
        self._converting = []
        self._writes = [
            *random.sample(WRITES, 7),
            *random.sample(NEWER_WRITES, 3 * is_newer),
            *IN_EVERY_MODULE,
        ]
        self._patterns = {
            "table": ["rows", "self.t0"],
            "key": ["key"] * 3 + [repr(key) for key in random.sample(KEYS, 2)],
            "value": ["value", "$read", repr(random.choice(VALUES))],
            "read": random.sample(READS, 3) + random.sample(NEWER_READS, 4 * is_newer),
            "delay": [str(delay) for delay in delays],
        }
        self.declares, self.first_declared, self.classes = declares, self.versions + 1, ""
        if declares:
            self.first_declared, self.classes = random.randint(1, self.versions), FUNCTIONS
            if self.first_declared > 3:
                # With a branch, V3 may run two conversions in one step. They would share the rows that
                # setdefault returns, and pass a later from_2. Plain Python cannot predict that guess.
                self._styles = [style for style in self._styles if "branch" not in style]
            self._writes += [*random.sample(IN_PLACE, 6), "$table[$key] = $new", "change($row)"] * 2
            self._patterns |= {"row": ROWS, "new": NEW_ROWS}
        self.classes += "\n".join(self._class(version + 1) for version in range(self.versions))

    def write(self, folder):
        """Writes the file, and prints its path for the report of a failed test."""
        path = folder / f"{self.name}.py"
        path.write_text(f"import quorate\n{self.classes}\n")
        print(path)

    def _class(self, version):
        self._patterns["table"].append(f"self.t{version}")
        parts = [f"NAME = {self.name!r}", "t0 = quorate.StateTable()", COMMON] if version == 1 else []
        is_declared = version >= self.first_declared
        parts += [] if is_declared else [f"VERSION = {version}"]
        parts.append(f"t{version} = quorate.StateTable()")
        parts.append(block("def tables(self):", f"return {', '.join(self._patterns['table'][1:])}"))
        methods = {"inner": [], "outer": ["inner"]} | {name: ["inner", "outer"] for name in COMMANDS}
        for name, helpers in methods.items():
            if version == 1 or self.random.random() < 0.3:
                mark = "@quorate.command\n" if name in COMMANDS else ""
                inherited = [f"seen.append(super().{name}(key, value))"] * 3 if version > 1 else []
                parts.append(mark + self._method(f"{name}(self, key, value)", helpers, inherited))
        reads = self._fill("change($table.get($key))\n" * self.declares + "return [$read, $read]")
        parts.append(block("@quorate.query\ndef read(self, key, value):", "rows = self.t1", reads))
        base = f"V{version - 1}" if version > 1 else "quorate.StateMachine"
        if is_declared:
            return block(f"class V{version}({base}, version={version}):", *parts, *self._conversions(version))
        if version > 1 and self.random.random() < 0.7:
            self._converting.append(version)
            # A later class's branch would run this conversion with that class's helpers.
            helpers = ["inner"] if self._styles == ["manual"] else []
            parts.append(self._method(f"convert_{version}(self, key='a', value={version})", helpers, []))
            parts.append(block("def upgraded(self, former):", *self._upgraded(version)))
        return block(f"class V{version}({base}):", *parts)

    def _conversions(self, version):
        """The required conversion, and some that replace those of earlier classes."""
        for former in range(1, version):
            if former == version - 1 or self.random.random() < 0.3:
                yield self._method(f"from_{former}(self, key='a', value={version})", ["inner", "outer"], [])

    def _upgraded(self, version):
        branches = [block(f"if former < {one}:", f"self.convert_{one}()") for one in self._converting]
        return {
            "manual": [f"self.convert_{version}()"],
            "branches": branches,
            "super": ["super().upgraded(former)", f"self.convert_{version}()"],
            "super and branch": ["super().upgraded(former)", branches[-1]],
        }[self.random.choice(self._styles)]

    def _method(self, signature, helpers, more):
        self._patterns["helper"] = helpers
        patterns = [*self._writes, *(CALLS * 2 if helpers else ()), *more]
        lines = [self._fill(self._statement(patterns)) for _ in range(self.random.randint(1, 5))]
        event = f"self.emit({signature.partition('(')[0]!r}, seen)"
        return block(f"def {signature}:", "rows, seen = self.t0, [key]", *lines, event, "return seen")

    def _statement(self, patterns):
        chance = self.random.random()
        if chance < 0.1:
            return block("if $read:", self._statement(patterns))
        if chance < 0.3:
            attempt = block("try:", self._statement(patterns), self._statement(patterns))
            return (
                f"{attempt}\nexcept (KeyError, TypeError, quorate.CommandRefused):\n    seen.append('caught')"
            )
        return self.random.choice(patterns)

    def _fill(self, pattern):
        return re.sub(
            r"\$(\w+)", lambda word: self._fill(self.random.choice(self._patterns[word[1]])), pattern
        )
