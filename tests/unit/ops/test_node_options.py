"""Everything that repeats an option of ``serve`` agrees with its declaration in ``ops/nodes/options.py``."""

from __future__ import annotations

import ast
import inspect
import re
from dataclasses import fields, replace
from itertools import pairwise
from pathlib import Path

import pytest

from quorate.ops.cli.program import Command
from quorate.ops.commands.cluster import start
from quorate.ops.nodes import config, replica
from quorate.ops.nodes.dev import PER_NODE, DevOptions, command, list_nodes
from quorate.ops.nodes.host_processes import settings_of
from quorate.ops.nodes.options import DECLARED_OPTIONS, Options, as_flags, flag_of, merge
from quorate.ops.nodes.replica import ReplicaConfig, load_config
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.runtime.process.config import EtcdSettings, NodeConfig


def helps_of(command: Command) -> dict[str, str]:
    return {one.field: one.help for one in command.parameters}


SERVE = Command(start.serve, "serve")
HELPS = helps_of(SERVE)
BASE = {"name": "n1", "data": "d", "listen": "127.0.0.1:1"}
TARGETS = {kind.__name__: kind for kind in (NodeConfig, EtcdSettings, EngineSettings)}

NOT_IN_REPLICA = {
    "backup": "the schedule runs beside the node, in the process of `quorate serve`",
    "processes": "a Replica is one node in the caller's process",
    **dict.fromkeys(
        ("database", "database_schema", "database_failover", "takeover"),
        "a Replica is a Raft node with a directory; it cannot be a standby",
    ),
}
"""Options that ``ReplicaConfig`` lacks on purpose, and why."""
NAMED_OTHERWISE = {
    "label": "labels",
    "machine": "machines",
    "stop_machine": "stop_machines",
    "tls_cert": "tls",
    "tls_key": "tls",
    "tls_ca": "tls",
}


def stated_default(name: str) -> str | None:
    """The default in an option's help, if it is a number or a duration."""
    found = re.search(r"Default: (\d[\w.]*?)(?:[.;] |\.$)", HELPS.get(name, ""))
    return found and found[1]


def test_each_option_has_help() -> None:
    assert not [name for name in DECLARED_OPTIONS if not HELPS.get(name)], "write a docstring below the field"


def test_each_option_reaches_the_node() -> None:
    source = inspect.getsource(config)
    for name, option in DECLARED_OPTIONS.items():
        if not option.sets:
            is_read = re.search(rf'options\.({name}\b|parse_option\("{name}"\))', source)
            assert is_read, f"{name} has no effect: give it `sets`, or read it in ops/nodes/config.py"
            continue
        target, _, field = option.sets.partition(".")
        assert target in TARGETS, f"{name} can set a field of {', '.join(TARGETS)}"
        assert field in {one.name for one in fields(TARGETS[target])}, f"add the field {option.sets}"
        assert option.default is None, f"write the default of {name} at {option.sets}"


def test_parsers_are_no_lambdas() -> None:
    lambdas = [
        name for name, one in DECLARED_OPTIONS.items() if one.parse and one.parse.__name__ == "<lambda>"
    ]
    assert not lambdas, "a lambda in an annotation cannot see the module's names: define a function"


@pytest.mark.parametrize("name", [name for name in DECLARED_OPTIONS if stated_default(name)])
def test_help_states_the_default_that_the_node_has(name: str) -> None:
    flag, stated = f"--{flag_of(name)}", stated_default(name)
    options = merge(SERVE.bind([flag, stated])[1]["options"], Options(**BASE))
    if DECLARED_OPTIONS[name].only == "database":
        assert options.parse_option(name) == Options().parse_option(name)
    else:
        assert config.build_settings(options) == config.build_settings(Options(**BASE)), (
            f"{flag} has another default"
        )


def helps_of_replica() -> dict[str, str]:
    """The docstrings of the fields of ``ReplicaConfig``."""
    module = ast.parse(inspect.getsource(replica))
    (kind,) = (one for one in module.body if isinstance(one, ast.ClassDef) and one.name == "ReplicaConfig")
    return {
        ast.unparse(field.target): ast.literal_eval(text.value)
        for field, text in pairwise(kind.body)
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr)
    }


@pytest.mark.parametrize(
    "helps", [helps_of(Command(start.dev, "dev")), helps_of_replica()], ids=["dev", "api"]
)
def test_dev_and_replica_config_state_the_defaults_that_the_node_has(helps: dict[str, str]) -> None:
    stated = re.compile(r"(?<=Default: )\d[\w.]*(?=\.$)|\d+(?= by default[.;])")
    found = {name: match[0] for name, text in helps.items() if (match := stated.search(text))}
    assert found
    for name, default in found.items():
        options = merge(SERVE.bind([f"--{flag_of(name)}", default])[1]["options"], Options(**BASE))
        assert config.build_settings(options) == config.build_settings(Options(**BASE)), (
            f"{name} has another default"
        )


def test_replica_config_has_each_option() -> None:
    wanted = {NAMED_OTHERWISE.get(name, name) for name in DECLARED_OPTIONS.keys() - NOT_IN_REPLICA.keys()}
    present = {field.name for field in fields(ReplicaConfig)}
    missing, surplus = sorted(wanted - present), sorted(present - wanted)
    assert not missing, f"add {missing} at the end of ReplicaConfig, or with a reason to NOT_IN_REPLICA"
    assert not surplus, f"ReplicaConfig has {surplus}, which are no options, or are in NOT_IN_REPLICA"
    assert NOT_IN_REPLICA.keys() <= DECLARED_OPTIONS.keys()


def test_a_replica_has_the_defaults_of_serve() -> None:
    node, _ = load_config(ReplicaConfig(**BASE))
    assert replace(node, owns_process=True) == config.build_settings(Options(**BASE)).node


def test_a_replica_takes_an_ordering_and_an_election_timeout() -> None:
    node, _ = load_config(ReplicaConfig(**BASE, ordering="nopaxos", election_min=2))
    assert (node.ordering, node.engine.election_ms_min) == ("nopaxos", 2000)
    with pytest.raises(ValueError, match="--ordering paxos: expected raft or nopaxos"):
        load_config(ReplicaConfig(**BASE, ordering="paxos"))


def test_further_processes_listen_at_ports_of_their_own() -> None:
    names = [one.field for one in SERVE.options.values() if one.metavar.startswith("HOST:PORT")]
    given = {name: f"127.0.0.1:{100 + 10 * at}" for at, name in enumerate(names)}
    node = settings_of(config.build_settings(Options(**BASE | given)), 2, 2).node
    for name, address in given.items():
        target, _, field = (DECLARED_OPTIONS[name].sets or f"NodeConfig.{name}").partition(".")
        value = getattr(node.etcd_settings if target == "EtcdSettings" else node, field)
        assert address.rpartition(":")[2] not in str(value), f"move --{flag_of(name)} in host_processes.py"


def test_dev_spells_the_options_that_it_passes_on_like_serve() -> None:
    for flag, one in Command(start.dev, "dev").options.items():
        if flag in SERVE.options and one.field not in PER_NODE:
            other = SERVE.options[flag]
            assert (one.type, one.metavar, one.repeats) == (other.type, other.metavar, other.repeats), flag


def test_dev_gives_its_options_to_each_node(tmp_path: Path) -> None:
    options = DevOptions(machine=["a", "b"], tracing=True, replicas=1, ordering="nopaxos", etcd=2379)
    for node in list_nodes(options, tmp_path):
        words = command(node, options)
        given = merge(SERVE.bind(words[words.index("serve") + 1 :])[1]["options"], None)
        assert as_flags(merge(options.shared_options(), given)) == as_flags(given)
        assert (given.machine, given.tracing, given.data) == (("a", "b"), True, str(node.directory))


def test_a_replica_refuses_a_file_that_names_a_database(tmp_path):
    file = tmp_path / "n1.toml"
    file.write_text('listen = "127.0.0.1:1"\ndatabase = "postgresql://app@127.0.0.1/app"\n')
    with pytest.raises(ValueError, match="database: a Replica keeps its data in a directory"):
        load_config(file)
