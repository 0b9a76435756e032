"""Changes several settings at once, and rolls them back.

    make dev                                     # in another terminal
    .venv/bin/python examples/rollback.py set host=db-1 port=5432
    .venv/bin/python examples/rollback.py set host=db-2 port=6543
    .venv/bin/python examples/rollback.py back REVISION          # that the first command printed

No program sees a new host with an old port. Each change also sets who made it. If two people roll back at the
same time, the second one sees that, and begins again.
"""

from __future__ import annotations

import argparse
import getpass
import os

import quorate.blocking
from quorate import Check, Put, Remove

BY = "changed by"


def change(settings: quorate.blocking.Kv, values: dict[str, str]) -> int:
    """Sets all values at once. Returns the revision that has them."""
    steps = [Put(key, value) for key, value in values.items()]
    return settings.transact([], [*steps, Put(BY, getpass.getuser())]).revision


def go_back(settings: quorate.blocking.Kv, revision: int) -> int:
    """Sets everything to what it was at ``revision``. Returns the new revision."""
    earlier = dict(settings.items(revision=revision))
    while True:
        last = settings.entry(BY)
        new = [Remove(key) for key, _ in settings.items() if key not in earlier]
        old = [Put(key, value) for key, value in earlier.items()]
        done = settings.transact(
            [Check(BY, revision=last.revision if last else 0)], [*new, *old, Put(BY, getpass.getuser())]
        )
        if done.held:
            return done.revision


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("set").add_argument("settings", nargs="+", metavar="NAME=VALUE")
    commands.add_parser("back").add_argument("revision", type=int)
    options = parser.parse_args()
    with quorate.blocking.connect(options.url) as client:
        found = client.kv("release settings")
        if options.command == "set":
            print("revision", change(found, dict(text.split("=", 1) for text in options.settings)))
        else:
            print("revision", go_back(found, options.revision))
        print(dict(found.items()), flush=True)
