"""Slots that move between groups: nothing that a client can see differs from groups that keep their slots."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.records import SessionOp, Type
from tests.unit.primitives.host.moving_groups import Client, Seen, World

MAP, COUNTER, LOCK, VALUE, SET, QUEUE, ELECTION, LIST = range(16, 24)
_TYPES = tuple(range(16, 24))
_KEYS = [encode_key(key) for key in ("k", "l", 5)]
_VALUES = [encode_value(value) for value in (1, "x", 1 << 40)]


class Walk:
    """Random commands and moves."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.world = World(groups=3, slots=4, clients=4)
        self.types = self.random.sample(_TYPES, 3)

    def run(self, steps: int) -> None:
        world, random = self.world, self.random
        for slot in world.owner:
            for type in self.types:
                world.create(random.choice(world.clients), slot, type)
        for _ in range(steps):
            self.restart()
            random.choice(
                (self.command,) * 8 + (self.query,) * 3 + (self.move,) * 5 + (self.again, self.other)
            )()
            world.settle()
        while world.moves:
            self.move()
        world.now_ms += 10_000  # Every time to live ends.
        world.settle()
        world.compare_state()

    def restart(self) -> None:
        """Flushes or restarts some replica. With its leader, a group loses its exports."""
        world, random = self.world, self.random
        group = random.choice(world.groups)
        replica = random.choice(group.replicas)
        if not random.randrange(4):
            replica.flush()
        if not random.randrange(12):
            replica.restart()
            if replica is group.replicas[0]:
                group.applier.arrived_sessions.clear()
                for move in world.moves:
                    if world.groups[move.source] is group:
                        move.export = None

    def served(self) -> list[int]:
        return [slot for slot in self.world.owner if not self.world.is_frozen(slot)]

    def command(self) -> None:
        world, random = self.world, self.random
        slots = self.served()
        if not slots:
            return
        client, slot, type = random.choice(world.clients), random.choice(slots), random.choice(self.types)
        if not random.randrange(40):
            world.delete(client, slot, type)
        elif not random.randrange(20):
            world.create(client, slot, type)
        elif type == MAP and not random.randrange(6):
            puts = [([random.choice(_KEYS), 0, 0, 0], _VALUES[0]) for _ in range(random.randint(1, 4))]
            world.batch(client, slot, MAP, 1, puts)
        else:
            world.command(client, slot, type, *self.any_command(slot, type))

    def seen(self, slot: int) -> Any:
        """A revision of late, such as a token."""
        pairs = [
            Seen(still, moving) for (at, still), moving in self.world.compared.pairs.items() if at == slot
        ]
        return self.random.choice(pairs[-6:]) if pairs else 1

    def any_command(self, slot: int, type: int) -> tuple[int, list[Any], bytes]:
        random = self.random
        key, value, ttl_ms = random.choice(_KEYS), random.choice(_VALUES), random.choice((0, 50, 5000))
        commands: dict[int, list[tuple[int, list[Any], bytes]]] = {
            MAP: [
                (1, [key, ttl_ms, 0, 0], value),
                (1, [key, 0, 16, 0], value),
                (1, [key, 0, 2, self.seen(slot)], value),
                (2, [key], b""),
                (5, [], b""),
                (7, [key, True], b""),
                (7, [key, True], b""),
                (7, [key, False], b""),
                (8, [key, self.seen(slot)], b""),
                (8, [key, self.seen(slot)], b""),
            ],
            COUNTER: [(1, [7], b""), (2, [random.randrange(9)], b"")],
            LOCK: [
                (1, [], b""),
                (1, [], b""),
                (2, [], b""),
                (3, [self.seen(slot)], b""),
                (3, [self.seen(slot)], b""),
            ],
            VALUE: [(1, [ttl_ms, 0, 0], value), (3, [], b"")],
            SET: [(1, [key, ttl_ms], b""), (2, [key], b""), (6, [], b"")],
            QUEUE: [(1, [], value), (3, [], b""), (4, [], b""), (5, [], b"")],
            ELECTION: [(1, [], value), (2, [self.seen(slot)], b""), (3, [self.seen(slot)], b"")],
            LIST: [(2, [len(value)], value), (4, [0], b""), (5, [], b"")],
        }
        return random.choice(commands[type])

    def query(self) -> None:
        slots = self.served()
        if slots:
            key = self.random.choice(_KEYS)
            asked: list[tuple[int, int, list[Any]]] = [
                (MAP, 1, [key]),
                (MAP, 3, []),
                (MAP, 4, [b"", 100, True]),
                (MAP, 6, [key]),
                (COUNTER, 1, []),
                (LOCK, 1, []),
                (VALUE, 1, []),
                (SET, 2, []),
                (SET, 3, [b"", 100, True]),
                (QUEUE, 2, []),
                (QUEUE, 3, [b"", 100, True]),
                (ELECTION, 1, []),
                (ELECTION, 2, [b""]),
                (LIST, 2, []),
            ]
            self.world.query(
                self.random.choice(slots), *self.random.choice([one for one in asked if one[0] in self.types])
            )

    def again(self) -> None:
        """Sends a command again, or withdraws one."""
        slots = self.served()
        numberings = [
            numbering
            for client in self.world.clients
            for slot, numbering in client.numberings.items()
            if slot in slots
        ]
        if not numberings:
            return
        numbering = self.random.choice(numberings)
        if numbering.waiting and self.random.randrange(2):
            client = next(one for one in self.world.clients if one.session_id == numbering.session_id)
            sequence = self.random.choice(sorted(numbering.waiting))
            self.world.command(client, numbering.slot, Type.SESSION, SessionOp.WITHDRAW, [sequence])
        else:
            self.world.send(numbering, self.random.choice(sorted(numbering.sent)))

    def other(self) -> None:
        """Lets time pass, or ends sessions."""
        world, random = self.world, self.random
        client: Client = random.choice(world.clients)
        if random.randrange(3):
            world.now_ms += random.choice((1, 60, 700, 6000, 100_000))
        elif random.randrange(2):
            world.close(client)
        else:
            group = random.randrange(len(world.groups))
            sessions = world.groups[group].applier.sessions
            if sessions:
                world.expire(group, random.choice(sessions).number)

    def move(self) -> None:
        """Takes the next step of some move, or begins one."""
        world, random = self.world, self.random
        if world.logged and not random.randrange(4):  # A late copy changes nothing.
            at, record = random.choice(world.logged[-30:])
            world.apply(at, record)
        if not world.moves or (len(world.moves) < 2 and not random.randrange(3)):
            moving = {slot for move in world.moves for slot in move.slots}
            source = random.randrange(len(world.groups))
            slots = [slot for slot, owner in world.owner.items() if owner == source and slot not in moving]
            if slots:
                targets = [at for at in range(len(world.groups)) if at != source]
                world.begin_move(random.sample(slots, random.randint(1, len(slots))), random.choice(targets))
            return
        move = random.choice(world.moves)
        if world.owner[next(iter(move.slots))] == move.target:
            world.release(move)
        elif not random.randrange(12):
            world.abort(move)
        elif move.is_frozen:
            if random.randrange(2):
                world.now_ms += random.choice((0, 60, 6000))
                return
            if move.export is None:  # Another leader: it refuses the attempt before it begins again.
                world.abort(move)
            else:
                world.activate(move)
        elif not world.copy(move) or not random.randrange(10):
            world.freeze(move)


@pytest.mark.parametrize("seed", range(6))
def test_clients_cannot_tell_that_slots_move(seed: int) -> None:
    Walk(seed).run(300)
