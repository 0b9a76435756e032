"""The settings of the etcd API reach the node from flags, files and programs."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from quorate.ops.nodes.config import build_settings
from quorate.ops.nodes.dev import DevOptions, command, join_arguments, list_nodes
from quorate.ops.nodes.host_processes import settings_of
from quorate.ops.nodes.options import Options
from quorate.ops.nodes.replica import ReplicaConfig, load_config
from quorate.shards.runtime.process.config import EtcdSettings


def _of_program(**given: Any) -> EtcdSettings:
    return load_config(ReplicaConfig(name="n1", data="d", listen="127.0.0.1:1", **given))[0].etcd_settings


def test_defaults_are_those_of_etcd_but_for_tls() -> None:
    assert _of_program() == EtcdSettings(128, 600.0, "1.3", None, None)


def test_a_program_sets_them() -> None:
    found = _of_program(
        etcd_max_txn_ops=500, etcd_progress_interval=5, etcd_tls_min_version="1.2", etcd_compact_revisions=9
    )
    assert found == EtcdSettings(500, 5.0, "1.2", None, 9)


@pytest.mark.parametrize("version", ["1.2", '"1.2"', '"TLS1.2"'])
def test_a_file_sets_them(tmp_path: Path, version: str) -> None:
    file = tmp_path / "node.toml"
    file.write_text(
        'name = "n1"\ndata = "d"\nlisten = "127.0.0.1:1"\netcd-max-txn-ops = 500\n'
        f'etcd-progress-interval = 5\netcd-tls-min-version = {version}\netcd-compact-after = "2h"\n'
    )
    assert load_config(file)[0].etcd_settings == EtcdSettings(500, 5.0, "1.2", 7200.0, None)


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"etcd_max_txn_ops": 0}, "--etcd-max-txn-ops 0: expected"),
        ({"etcd_max_txn_ops": 4097}, "--etcd-max-txn-ops 4097: expected 4096 at most"),
        ({"etcd_progress_interval": 0}, "--etcd-progress-interval 0: expected"),
        ({"etcd_progress_interval": float("nan")}, "--etcd-progress-interval nan: expected"),
        ({"etcd_compact_after": "soon"}, "--etcd-compact-after: 'soon' is not a duration"),
        ({"etcd_compact_revisions": -1}, "--etcd-compact-revisions -1: expected"),
        ({"etcd_compact_after": 5, "etcd_compact_revisions": 5}, "use one"),
        ({"etcd_tls_min_version": "1.1"}, "--etcd-tls-min-version 1.1: expected 1.2 or 1.3"),
        ({"etcd_advertise": "outer:2379"}, "--etcd-advertise outer:2379: the node does not serve"),
        ({"etcd": "127.0.0.1:2", "etcd_advertise": "outer:2/shop"}, "add --etcd HOST:PORT/shop"),
        ({"etcd": "127.0.0.1:2", "etcd_advertise": "0.0.0.0:2"}, "0.0.0.0:2: clients cannot connect"),
        ({"etcd": "127.0.0.1:2", "etcd_advertise": ["a:2", "b:2"]}, "--etcd-advertise: each namespace"),
    ],
)
def test_a_mistake_names_the_flag(given: dict[str, Any], said: str) -> None:
    with pytest.raises(ValueError, match=said):
        _of_program(**given)


def test_each_process_of_a_host_advertises_the_next_port() -> None:
    first = build_settings(
        Options(
            name="n1",
            data="d",
            listen="127.0.0.1:1",
            peer="127.0.0.1:11",
            etcd="127.0.0.1:21/shop",
            etcd_advertise="outer:31/shop",
        )
    )
    assert settings_of(first, 2, 2).node.etcd_settings.advertise == ((("outer", 32), "shop"),)


def test_dev_gives_them_to_every_node(tmp_path: Path) -> None:
    options = DevOptions(nodes=2, etcd=2379, etcd_max_txn_ops=500, etcd_compact_after="1h")
    nodes = list_nodes(options, tmp_path)
    for words in (*(command(node, options) for node in nodes), join_arguments(options, tmp_path, nodes)):
        assert "--etcd-max-txn-ops 500 --etcd-compact-after 1h" in " ".join(words)
