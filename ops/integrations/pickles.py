"""Loads the pickles of stored jobs and cache entries.

A stored pickle may name a public class by an internal module that no longer exists. The public module still
has the class under the same name.
"""

from __future__ import annotations

import pickle
from io import BytesIO
from typing import Any


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        try:
            return super().find_class(module, name)
        except ModuleNotFoundError as error:
            if not (error.name or "").startswith("quorate."):
                raise
        return super().find_class("quorate.blocking" if "blocking" in module else "quorate", name)


def unpickle(data: bytes) -> Any:
    """Like ``pickle.loads``, but also finds Quorate's public names under the paths that they once had."""
    # ``pickle.loads`` is faster, and most pickles name nothing of ours.
    return _Unpickler(BytesIO(data)).load() if b"quorate." in data else pickle.loads(data)
