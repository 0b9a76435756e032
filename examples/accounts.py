"""A service in the middle of a deploy: discovery, a rate limit for each user, and fenced writes.

    make dev                                                   # in another terminal
    .venv/bin/python examples/accounts.py serve --release 1    # in a third one
    .venv/bin/python examples/accounts.py serve --release 2    # in a fourth
    .venv/bin/python examples/accounts.py deposit ann 10 20 30 40 50

The caller sends its deposits to the instances in turn. They share the accounts and the rate limit, although
release 2 has added a field. An instance that loses its session registers again, and cannot write under the
lock that it has lost.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
from contextlib import closing, suppress
from dataclasses import dataclass

import quorate
from quorate import step

DEPOSITS_MAX = 4
PERIOD_S = 3600


@dataclass
class AccountV1:
    balance: int = 0

    def plus(self, amount: int) -> AccountV1:
        return AccountV1(self.balance + amount)


@dataclass
class AccountV2:
    balance: int = 0
    last_deposit: int | None = None  # Release 1 drops this field when it writes, so it needs a default.

    def plus(self, amount: int) -> AccountV2:
        return AccountV2(self.balance + amount, amount)


async def book(client: quorate.Client, kind: type, user: str, amount: int) -> str:
    """Adds to the user's account, whose class is ``kind``. Returns the answer for the caller."""
    if not await client.rate_limit("deposit rate", rate=DEPOSITS_MAX, per=PERIOD_S).try_acquire(user):
        return "too many deposits"
    accounts: quorate.Map = client.map("accounts", type=kind)
    try:
        async with accounts.lock(user) as grant:
            account = (await accounts.get(user, kind())).plus(amount)
            await client.transact(step(grant.check), step(accounts.put, user, account))
    except quorate.ConditionFailed:
        return "not booked: try again"
    except quorate.SessionLost, quorate.OutcomeUnknown:
        return "interrupted: check the balance"
    return str(account)


async def serve(url: str, release: int) -> None:
    """Answers one request on each connection, until the program ends."""
    async with quorate.connect(url) as client:

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer):
                user, amount = json.loads(await reader.readline())
                writer.write(
                    (await book(client, AccountV1 if release == 1 else AccountV2, user, amount)).encode()
                )

        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
            host, port = server.sockets[0].getsockname()
            async with client.group("tellers").register(f"release {release} at {host}:{port}", [host, port]):
                print(f"release {release} is registered", flush=True)
                await server.serve_forever()


async def dial(members: quorate.CachedMap, turn: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connects to the instance whose turn it is, or else to the next one."""
    addresses = [member.metadata for _, member in sorted(members.items())]
    for at in range(turn, turn + len(addresses)):
        with suppress(ConnectionError):  # A killed instance stays listed until its session expires.
            return await asyncio.open_connection(*addresses[at % len(addresses)])
    raise SystemExit("no instance is running: start one with `serve`")


async def deposit(url: str, user: str, amounts: list[int]) -> None:
    """Sends each amount to the next instance, and prints the answer."""
    async with quorate.connect(url) as client, client.group("tellers").cached() as members:
        for number, amount in enumerate(amounts):
            reader, writer = await dial(members, number)
            with closing(writer):
                writer.write(json.dumps([user, amount]).encode() + b"\n")
                print((await reader.read()).decode(), flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("serve").add_argument("--release", type=int, choices=(1, 2), default=2)
    depositing = commands.add_parser("deposit")
    depositing.add_argument("user")
    depositing.add_argument("amounts", type=int, nargs="+")
    options = parser.parse_args()
    try:
        if options.command == "serve":
            asyncio.run(serve(options.url, options.release))
        else:
            asyncio.run(deposit(options.url, options.user, options.amounts))
    except KeyboardInterrupt:
        raise SystemExit(130) from None
