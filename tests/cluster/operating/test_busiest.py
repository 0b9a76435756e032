"""``quorate busiest`` names what a program does."""

from __future__ import annotations

import json
from typing import Any

import pytest

from quorate.blocking import connect
from quorate.testing import Node
from tests.helpers.devprocess import Run

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]


def test_a_hot_key_and_the_program_that_uses_it_are_named(node: Node, run: Run) -> None:
    with connect(f"{node.url}/shop", name="price feed") as client:
        for number in range(600):
            client.map("prices").put("gold" if number % 3 else f"k{number}", number)
            client.map("prices").get("gold")
        code, out, _ = run("busiest", "--limit", "1", "-w", "jsonl")
        shown = run("busiest")[1]
    assert code == 0
    found: dict[str, dict[str, Any]] = {row["what"]: row for row in map(json.loads, out.splitlines())}
    assert list(found) == ["primitive", "key", "client"]
    assert (found["primitive"]["name"], found["primitive"]["namespace"]) == ("prices", "shop")
    assert (found["key"]["name"], found["key"]["key"]) == ("prices", "gold")
    assert found["client"]["name"] == "price feed"
    assert "gold in namespace shop" in shown
