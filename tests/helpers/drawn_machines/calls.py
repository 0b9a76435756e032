"""Draws calls, makes them on a host and in plain Python, and collects the differences."""

from __future__ import annotations

import quorate
from tests.helpers.drawn_machines import plain
from tests.helpers.drawn_machines.classes import COMMANDS, KEYS, VALUES


class Comparison:
    """Prints each step up to the first difference, for the report of a failed test."""

    def __init__(self, module, host):
        self.module, self.host, self.plain, self.random = module, host, plain.Plain(module), module.random
        self.clients, self.deployed = [1, 2], 1
        self.differences = []

    async def begin(self):
        for name in ("one", "two"):
            await self.both("call", name, 1, 1, "forget_holders")

    def any_name(self):
        return self.random.choice(list(self.plain.states))

    async def step(self):
        random, name = self.random, self.any_name()
        chance, client = random.random(), random.choice(self.clients)
        arguments = random.choice(KEYS), random.choice(VALUES)
        if chance < 0.08:
            self.deployed = min(self.deployed + random.randint(1, 2), self.module.versions)
        elif chance < 0.13:
            self.clients.append(max(self.clients) + 1)
            self.clients.remove(client)
            await self.both("end", client)
        elif chance < 0.2:
            await self._cancel(name, client, owner=self.any_name())
        elif chance < 0.3:
            await self.both("ask", name, "read", *arguments)
        elif chance < 0.38:
            await self.both("ask_as", name, random.randint(1, self.module.versions), "read", *arguments)
        elif chance < 0.44:
            await self.both("upgrade", name, client, random.randint(1, self.module.versions))
        else:
            version = random.choice((1, self.deployed, self.deployed))
            await self.both("call", name, client, version, random.choice(COMMANDS), *arguments)

    async def both(self, action, *arguments):
        """Calls a method of both hosts. Compares the results, and then each machine's rows and events."""
        self.note(action, *arguments)
        try:
            wanted = getattr(self.plain, action)(*arguments)
        except plain.ERRORS as error:
            wanted = str(error) if isinstance(error, plain.CommandRefused) else type(error).__name__
        self._compare("result", await self._outcome(action, *arguments), wanted)
        await self.check()

    async def check(self):
        for name, state in self.plain.states.items():
            self._compare(
                f"rows of {name}", await self._outcome("ask", name, "show"), self.plain.ask(name, "show")
            )
            events = await self.host.events(name)
            self._compare(f"events of {name}", ", ".join(map(repr, events)), ", ".join(state.events))

    def note(self, action, *arguments):
        if not self.differences:
            print(action, *map(repr, arguments))

    async def _cancel(self, name, client, owner):
        self.note("cancel", name, "cancels the timers of", owner)
        call = name, client, 1, "cancel_all"
        self.plain.call(*call, self.plain.ask(owner, "list_timers"))
        self._compare(
            "result", await self._outcome("call", *call, await self.host.ask(owner, "list_timers")), None
        )

    async def _outcome(self, action, *arguments):
        """The result, the reason of a refusal, or the name of the exception that the class raised."""
        try:
            return await getattr(self.host, action)(*arguments)
        except quorate.UpgradeNeeded:
            return "UpgradeNeeded"
        except quorate.QuorateError as error:
            return str(error).partition(" in V")[0]

    def _compare(self, what, found, wanted):
        if repr(found) != repr(wanted):  # Unlike ==, this tells 1 from True, and sees the order of a dict.
            self.differences.append(f"{what}:\nreplicated: {found}\nplain:      {wanted}")
