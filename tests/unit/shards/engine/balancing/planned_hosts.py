"""Builds cluster states with several nodes on each host, and checks their placement."""

from quorate.router.shardmap import ShardMap
from quorate.shards.engine.balancing.planner import plan
from quorate.shards.engine.balancing.preview import simulate_steps
from quorate.shards.engine.balancing.rules import Rules
from quorate.shards.replica.system.hosts import host_of_node, process_name
from quorate.shards.replica.system.state import ReplicaRole
from tests.helpers.planned_clusters import CALM, MANY, joined


def names(state):
    return {node: info.name for node, info in state.shard_map.nodes.items()}


def nodes_of(state, host):
    return [node for node, name in names(state).items() if host_of_node(name) == host]


def renamed(state, node, name):
    old = state.shard_map
    nodes = {**old.nodes, node: old.nodes[node]._replace(name=name)}
    return state._replace(
        shard_map=ShardMap(old.version, old.cluster_id, old.salt, nodes, {}, old.owners, old.epochs)
    )


def with_processes(state, host, count):
    for number in range(len(nodes_of(state, host)) + 1, count + 1):
        state = joined(state, 1)
        state = renamed(state, max(state.members), process_name(host, number))
    return state


def voters(state, placed):
    named = names(state)
    return [host_of_node(named[one.node]) for one in placed if one.role == ReplicaRole.VOTER]


def settled(state, seen=CALM, limits=MANY):
    """Carries out all plans, and checks each step."""
    for _ in range(2000):
        steps = plan(state, seen, limits)
        if not steps:
            return state
        for step in steps:
            hosts = voters(state, step.placed)
            assert len(set(hosts)) == len(hosts), step.reason
        state = simulate_steps(state, steps)
    raise AssertionError(f"never settles: {steps[0].reason}")


def broken(state):
    rules = Rules(state)
    return {
        rules.find_broken_rule(group, [one.node for one in placed if one.role == ReplicaRole.VOTER])
        for group, placed in state.placements.items()
    } - {""}
