"""Reads the examples of the manual's pages on Kubernetes, so that tests run what readers copy."""

from __future__ import annotations

from typing import Any

import yaml

from tests.helpers.devprocess import ROOT


def manual(text: str, page: str = "kubernetes") -> str:
    """A page's first code block that contains ``text``."""
    blocks = (ROOT / "docs" / "run" / f"{page}.md").read_text().split("```")[1::2]
    return next(block for block in blocks if text in block).partition("\n")[2]


def production_values() -> dict[str, Any]:
    """The file ``shop.yaml``."""
    return dict(yaml.safe_load(manual("bind: true")))
