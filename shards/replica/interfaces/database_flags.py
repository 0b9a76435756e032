"""The command-line flags that identify a cluster's database. Error messages include them when they suggest a
command.

Without the schema, such a command would serve or recover the cluster in the default schema. The URL stays a
placeholder, since it may have a password.
"""

from __future__ import annotations

from typing import Final

DATABASE_FLAGS: Final = "--database URL --database-schema NAME"
RECOVER_COMMAND: Final = f"`quorate recover {DATABASE_FLAGS}`"


def with_schema(text: str, schema: str) -> str:
    """Returns the message ``text`` with the PostgreSQL schema's name in place of ``NAME``, wherever it
    suggests the flags ``--database URL --database-schema NAME``."""
    return text.replace(DATABASE_FLAGS, f"{DATABASE_FLAGS.removesuffix('NAME')}{schema}")
