"""The settings of a node from flags and TOML, and the messages for mistakes."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from quorate.ops.cli.exits import FAILED, Failure
from quorate.ops.commands.cluster.start import serve
from quorate.ops.nodes import config as node_config
from quorate.ops.nodes.config import build_settings
from quorate.ops.nodes.config_file import read_file
from quorate.ops.nodes.hosts import Address, parse_address
from quorate.ops.nodes.options import Options, merge
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.runtime.process.config import format_host_port
from quorate.shards.storage.store.directory import StoreDirectory
from tests.helpers.devprocess import ISOLATED, environment
from tests.helpers.waiting import GUARD_S

BASE = Options(name="n1", data="d", listen="127.0.0.1:7400", peer="127.0.0.1:7500")
THREE = "n1=127.0.0.1:7500,n2=127.0.0.1:7501,n3=127.0.0.1:7502"


def with_(**changes: object) -> Options:
    return merge(Options(**changes), BASE)  # type: ignore[arg-type]  # tests pass wrong types on purpose


def write(tmp_path: Path, text: str) -> Path:
    path = tmp_path / "n1.toml"
    path.write_text(text)
    return path


def test_a_node_without_a_list_is_a_cluster_of_its_own() -> None:
    chosen = build_settings(BASE).node
    assert chosen.cluster == {"n1": Address("127.0.0.1", 7500)}
    assert (chosen.groups, chosen.replicas, build_settings(BASE).log_level) == (16, 1, "info")
    assert chosen.advertise == chosen.listen


def test_one_setting_bounds_the_caches_of_groups_and_store_together(tmp_path: Path) -> None:
    for options, mib in ((BASE, 96), (merge(BASE, read_file(write(tmp_path, "cache-mib = 500"))), 500)):
        made = build_settings(options).node
        assert made.engine.cache_bytes + made.engine.log_cache_bytes + made.store_cache_bytes == mib << 20
    assert build_settings(BASE).node.engine == EngineSettings()
    with pytest.raises(Failure, match="--cache-mib 0: expected a number from 1 to"):
        build_settings(with_(cache_mib=0))


def test_a_group_has_three_replicas_by_default() -> None:
    assert build_settings(with_(cluster=THREE)).node.replicas == 3
    assert build_settings(with_(cluster=THREE, replicas=1)).node.replicas == 1


def test_the_peer_address_defaults_to_the_one_in_the_cluster_list() -> None:
    options = Options(name="n2", data="d", listen="localhost:1", cluster=THREE)
    assert build_settings(options).node.peer == Address("127.0.0.1", 7501)


def test_keys_of_the_file_are_the_flags_names_and_flags_win(tmp_path: Path) -> None:
    path = write(
        tmp_path,
        'name = "n1"\ndata = "d"\nlisten = "127.0.0.1:1"\ngroups = 4\nallow-plaintext = true\n'
        'log-level = "debug"\n[cluster]\nn1 = "127.0.0.1:2"\nn2 = "10.0.0.2:2"\n',
    )
    chosen = build_settings(merge(Options(groups=8), read_file(path)))
    assert (chosen.node.groups, chosen.node.replicas, chosen.log_level) == (8, 2, "debug")
    assert chosen.node.cluster["n2"] == Address("10.0.0.2", 2)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("nane = 1", "unknown key 'nane'; did you mean 'name'?"),
        ("groups = 1\nGROUPS = 2", "'groups' is given twice"),
        ("zzz = 1", "unknown key 'zzz'; did you mean"),
        ("http = '127.0.0.1:1'", "this release does not support 'http'"),
        ("reseal = ['Orders:1']", "'reseal' no longer exists, since nodes accept every edit"),
        ("groups = 'many'", "groups = 'many': expected a whole number"),
        ("groups = true", "groups = True: expected a whole number"),
        ("allow-plaintext = 'perhaps'", "expected true or false"),
        ("listen = 7400", "listen = 7400: expected text in quotes"),
        ("log-level = 'loud'", 'expected "debug" or "info" or "warning" or "error"'),
        ("cluster = 3", "expected nodes, as in"),
        ("[cluster]\nn1 = 'h:1'\ngroups = 4", "'groups' is below [cluster]"),
        ("groups = ", "is not TOML"),
        ("name = n1", "write text in straight quotes"),
        ("name = “n1”", "write text in straight quotes"),
        ("name\N{NO-BREAK SPACE}= 'n1'", "no-break spaces"),
    ],
)
def test_a_wrong_file_is_one_line_that_names_the_key(tmp_path: Path, text: str, words: str) -> None:
    with pytest.raises(Failure) as caught:
        read_file(write(tmp_path, text))
    assert words in str(caught.value)
    assert "\n" not in str(caught.value)
    assert caught.value.code == FAILED


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_file_is_read_however_an_editor_saves_it(tmp_path: Path, encoding: str, end: str) -> None:
    (tmp_path / "n1.toml").write_bytes(f'# é{end}name = "n1"{end}groups = 4{end}'.encode(encoding))
    assert read_file(tmp_path / "n1.toml") == Options(name="n1", groups=4)


def test_a_file_in_an_old_code_page_is_refused_with_the_line(tmp_path: Path) -> None:
    (tmp_path / "n1.toml").write_bytes('name = "n1"\n# für uns\n'.encode("cp1252"))
    with pytest.raises(Failure, match="line 2: byte 15 is not UTF-8; save it as UTF-8"):
        read_file(tmp_path / "n1.toml")


def test_keys_and_values_in_a_file_may_have_capitals_and_quotes(tmp_path: Path) -> None:
    path = write(tmp_path, 'Groups = "2"\nlog_level = "INFO"\nallow_plaintext = "true"\nleaders = "Spread"\n')
    assert read_file(path) == Options(groups=2, log_level="info", allow_plaintext=True, leaders="spread")


def test_a_path_in_a_file_is_relative_to_the_file_and_may_begin_at_home(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "etc").mkdir()
    for text, expected in (("data/n1", "etc/data/n1"), ("~/n1", "home/n1"), ("/srv/n1", "/srv/n1")):
        options = read_file(write(tmp_path / "etc", f"data = '{text}'"))
        assert build_settings(merge(options, BASE)).node.data == tmp_path / expected
    assert build_settings(with_(data="~/n1")).node.data == tmp_path / "home/n1"
    assert build_settings(with_(data="n1")).node.data.absolute() == tmp_path / "n1"


def test_a_store_relative_to_the_working_directory_stays_in_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "etc").mkdir()
    path = write(tmp_path / "etc", "data = 'n1'")
    StoreDirectory.open(tmp_path / "n1", "n1").close()
    found = read_file(path).data
    assert found is not None
    assert Path(found).absolute() == tmp_path / "n1"
    assert f"the store is in {tmp_path / 'n1'}, which is used" in capsys.readouterr().err
    StoreDirectory.open(tmp_path / "etc" / "n1", "n1").close()
    with pytest.raises(Failure, match="both have a store; use the full path"):
        read_file(path)


@pytest.mark.parametrize("places", [["n1"], ["n1", "etc/n1"]])
def test_the_data_flag_overrides_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], places: list[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "etc").mkdir()
    path = write(tmp_path / "etc", "name = 'n1'\nlisten = '127.0.0.1:7400'\ndata = 'n1'")
    for place in places:
        StoreDirectory.open(tmp_path / place, "n1").close()
    with pytest.raises(Failure, match="--groups 0"):  # It is checked last, and keeps the node from starting.
        serve(config=path, options=Options(data=str(tmp_path / "third"), groups=0))
    assert capsys.readouterr().err == ""


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    with pytest.raises(Failure, match=r"cannot read .*none\.toml: no such file"):
        read_file(tmp_path / "none.toml")


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"name": ""}, "--name is missing"),
        ({"name": "a b"}, "'a b' is not a valid node name"),
        ({"name": "x\ny"}, "is not a valid node name"),
        ({"listen": "7400"}, "expected HOST:PORT"),
        ({"listen": "127.0.0.1:0"}, "from 1 to 65535"),
        ({"listen": "127.0.0.1:٣"}, "from 1 to 65535"),
        ({"listen": "::1:7400"}, "in brackets"),
        ({"listen": "0.0.0.0:7400"}, "--allow-plaintext"),
        ({"peer": "node1.example:7500"}, "--allow-plaintext"),
        ({"cluster": "n1"}, "'n1' is not NAME=HOST:PEERPORT"),
        ({"cluster": "n2=127.0.0.1:1"}, "lists n2, but not this node, n1"),
        ({"cluster": "n1=127.0.0.1:1,n1=127.0.0.1:2"}, "lists n1 twice"),
        ({"cluster": "n1=127.0.0.1:1,n2=127.0.0.1:1"}, "lists 127.0.0.1:1 twice"),
        ({"cluster": ",".join(f"n{i}=127.0.0.1:{i}" for i in range(1, 66))}, "65 nodes"),
        ({"cluster": "n1=0.0.0.0:1,n2=10.0.0.2:1"}, "other nodes cannot connect to n1 at 0.0.0.0:1"),
        ({"listen": "127.0.0.1:1", "advertise": "0.0.0.0:5"}, "they can reach, such as 127.0.0.1:5"),
        ({"listen": "127.0.0.1:1", "advertise": "0:5"}, "clients cannot connect to --advertise 0:5"),
        ({"data": "~nosuchuser/d"}, "cannot find that home directory"),
        ({"groups": "many"}, 'expected a number without quotes, or "auto"'),
        ({"groups": 0}, "--groups 0: expected a number from 1"),
        ({"cluster": "n1=127.0.0.1:1", "replicas": 2}, "--replicas 2: expected a number from 1 to 1"),
    ],
)
def test_each_mistake_is_named(changes: dict[str, object], words: str) -> None:
    with pytest.raises(Failure) as caught:
        build_settings(with_(**changes))
    assert words in str(caught.value)


def test_plaintext_addresses_need_a_flag() -> None:
    assert build_settings(with_(listen="10.0.0.1:7400", allow_plaintext=True)).node.listen == (
        "10.0.0.1",
        7400,
    )


def test_a_single_node_needs_no_peer_address() -> None:
    chosen = build_settings(Options(name="n1", data="d", listen="127.0.0.1:7400")).node
    assert (chosen.peer, list(chosen.cluster), chosen.replicas) == (None, ["n1"], 1)


@pytest.mark.parametrize(
    ("changes", "advertised"),
    [
        ({"listen": "0.0.0.0:1", "peer": "10.0.0.1:2"}, "10.0.0.1:1"),
        ({"listen": "[::]:1", "peer": "[fd00::7]:2"}, "[fd00::7]:1"),
        ({"listen": "0.0.0.0:1", "peer": "0.0.0.0:2", "cluster": "n1=a.test:2,n2=b.test:2"}, "a.test:1"),
        ({"listen": "0.0.0.0:1", "peer": "0.0.0.0:2"}, "192.0.2.4:1"),
        ({"listen": "[::]:1", "peer": "127.0.0.1:2"}, "[2001:db8::6]:1"),
        ({"listen": "0:1"}, "192.0.2.4:1"),
        ({"listen": "[0:0:0:0:0:0:0:0]:1"}, "[2001:db8::6]:1"),
        ({"listen": "[::ffff:0.0.0.0]:1"}, "192.0.2.4:1"),
        ({"listen": "0.0.0.0:1", "advertise": "db.example:5"}, "db.example:5"),
    ],
)
def test_clients_and_nodes_are_told_an_address_that_they_can_connect_to(
    monkeypatch: pytest.MonkeyPatch, changes: dict[str, object], advertised: str
) -> None:
    monkeypatch.setattr(
        node_config, "find_own_address", lambda *, ipv6: "2001:db8::6" if ipv6 else "192.0.2.4"
    )
    chosen = build_settings(with_(**changes, allow_plaintext=True)).node
    assert format_host_port(chosen.advertise) == advertised
    assert not any(Address(*peer).is_wildcard for peer in chosen.cluster.values())


def test_a_node_that_cannot_tell_its_address_asks_for_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_config, "find_own_address", lambda *, ipv6: None)
    with pytest.raises(Failure, match=r"--listen .*; add --advertise HOST:7400"):
        build_settings(with_(listen="0.0.0.0:7400", allow_plaintext=True))


LISTENS_AT_ITS_OWN = """
import socket, subprocess
from quorate.ops.nodes.own_address import find_own_address

def listen():
    for ipv6 in (False, True):
        address = find_own_address(ipv6=ipv6)
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as listener:
            listener.bind((address, 0))
        print(address)

listen()
subprocess.run(["ip", "address", "add", "fd00::7/128", "dev", "lo", "nodad"], check=True)
listen()
"""


def test_the_machines_own_address_is_one_that_it_can_listen_at() -> None:
    """In a network namespace that has only loopback, first without and then with a global IPv6 address."""
    if subprocess.run([*ISOLATED, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs the right to make a network namespace")
    done = subprocess.run(
        [*ISOLATED, sys.executable, "-P", "-c", LISTENS_AT_ITS_OWN],
        env=environment(),
        stdout=subprocess.PIPE,
        text=True,
        timeout=GUARD_S,
        check=True,
    )
    assert done.stdout.split() == ["127.0.0.1", "127.0.0.1", "127.0.0.1", "fd00::7"]


def test_an_ipv6_address_stands_in_brackets() -> None:
    address = parse_address("[::1]:7400", "listen")
    assert address == Address("::1", 7400)
    assert address.loopback
    assert str(address) == "[::1]:7400"
