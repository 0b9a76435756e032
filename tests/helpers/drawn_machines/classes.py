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
# Half of the modules lack these.
DICT_READS = (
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
DICT_WRITES = (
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
# Only a leaf goes into a new row, so rows neither get deeper nor have cycles.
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
    """Has the classes ``V1``, ``V2`` and so on.

    Commands use the helper ``outer``, which uses ``inner``. So a chain of timers has at most two links.
    """

    def __init__(self, seed, delays=(1, 2, 5)):
        self.random = random = Random(seed)
        self.name = f"drawn_{seed}"
        self.versions = random.choice((1, 2, 3, 3, 4, 4))
        uses_dict_methods = seed % 2
        self._writes = [
            *random.sample(WRITES, 7),
            *random.sample(DICT_WRITES, 3 * uses_dict_methods),
            *IN_EVERY_MODULE,
        ]
        self._patterns = {
            "table": ["rows", "self.t0"],
            "key": ["key"] * 3 + [repr(key) for key in random.sample(KEYS, 2)],
            "value": ["value", "$read", repr(random.choice(VALUES))],
            "read": random.sample(READS, 3) + random.sample(DICT_READS, 4 * uses_dict_methods),
            "delay": [str(delay) for delay in delays],
        }
        self._writes += [*random.sample(IN_PLACE, 6), "$table[$key] = $new", "change($row)"] * 2
        self._patterns |= {"row": ROWS, "new": NEW_ROWS}
        self.classes = FUNCTIONS + "\n".join(self._class(version + 1) for version in range(self.versions))

    def write(self, folder):
        """Writes the file, and prints its path for the report of a failed test."""
        path = folder / f"{self.name}.py"
        path.write_text(f"import quorate\n{self.classes}\n")
        print(path)

    def _class(self, version):
        self._patterns["table"].append(f"self.t{version}")
        parts = [f"NAME = {self.name!r}", "t0 = quorate.StateTable()", COMMON] if version == 1 else []
        parts.append(f"t{version} = quorate.StateTable()")
        parts.append(block("def tables(self):", f"return {', '.join(self._patterns['table'][1:])}"))
        methods = {"inner": [], "outer": ["inner"]} | {name: ["inner", "outer"] for name in COMMANDS}
        for name, helpers in methods.items():
            if version == 1 or self.random.random() < 0.3:
                mark = "@quorate.command\n" if name in COMMANDS else ""
                inherited = [f"seen.append(super().{name}(key, value))"] * 3 if version > 1 else []
                parts.append(mark + self._method(f"{name}(self, key, value)", helpers, inherited))
        reads = self._fill("change($table.get($key))\nreturn [$read, $read]")
        parts.append(block("@quorate.query\ndef read(self, key, value):", "rows = self.t1", reads))
        base = f"V{version - 1}" if version > 1 else "quorate.StateMachine"
        return block(f"class V{version}({base}, version={version}):", *parts, *self._conversions(version))

    def _conversions(self, version):
        """The required conversion, and some that replace those of earlier classes."""
        for former in range(1, version):
            if former == version - 1 or self.random.random() < 0.3:
                yield self._method(f"from_{former}(self, key='a', value={version})", ["inner", "outer"], [])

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
