"""The table has a column for every listener, and ``make test-all`` has a cell of each rule and column."""

import dataclasses
import importlib
from pathlib import Path

import pytest

from quorate.shards.runtime.process.config import NodeConfig
from tests.access.sites import Pair, Standby, listening_ports
from tests.access.table import COLUMNS, NO_COLUMN, NOT_APPLICABLE, QUICK, Cell

LISTENERS = {column.way.option for column in COLUMNS.values()}


def cells():
    """The cells that the tests of this folder have, and whether ``make test-all`` runs each."""
    found = {}
    for file in Path(__file__).parent.glob("test_*.py"):
        for test in vars(importlib.import_module(f"tests.access.{file.stem}")).values():
            for mark in getattr(test, "pytestmark", ()):
                if mark.name == "parametrize" and mark.args[0] == "cell":
                    found |= {case.values[0]: not case.marks for case in mark.args[1]}
    return found


def test_each_cell_runs_or_says_why_it_does_not_apply():
    table = {Cell(rule, column) for rule in QUICK for column in COLUMNS}
    assert cells().keys() == table - NOT_APPLICABLE.keys()
    assert NOT_APPLICABLE.keys() <= table


def test_make_test_has_a_cell_of_each_rule_and_of_each_column():
    quick = [cell for cell, is_quick in cells().items() if is_quick]
    assert {cell.rule for cell in quick} == QUICK.keys()
    assert {cell.column for cell in quick} == COLUMNS.keys()


@pytest.mark.interpreted  # Compiled classes lack the text of their annotations.
def test_each_address_of_a_node_has_a_column_or_a_reason():
    addresses = {field.name for field in dataclasses.fields(NodeConfig) if "Address" in field.type}
    assert addresses - LISTENERS == NO_COLUMN.keys()


@pytest.mark.cluster
@pytest.mark.long("gate")
@pytest.mark.parametrize("kind", [Pair, Standby])
def test_a_node_listens_only_where_the_table_knows(kind, sites):
    site = sites.get(kind)
    for node in site.nodes:
        options = {port: option for option, port in node.ports.items()}
        options |= dict.fromkeys(node.etcd_ports.values(), "etcd")
        listeners = {options.get(port, port) for port in listening_ports(node.pid)}
        assert listeners - NO_COLUMN.keys() <= LISTENERS
        if kind is Standby and node is site.standby:  # Its admin endpoint has only metrics and health checks.
            relayed = {one.way.option for one in COLUMNS.values() if one.site is Standby}
            assert listeners - NO_COLUMN.keys() == {*relayed, "admin"}
