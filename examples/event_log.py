"""Programs follow a log of events, each at its own pace.

    make dev                                     # in another terminal
    .venv/bin/python examples/event_log.py follow mailer                 # in a third one
    .venv/bin/python examples/event_log.py record order 17 is paid

The cluster remembers the position of ``mailer``. Stop it, record more, and start it again: it gets what it
missed. Start it on two hosts, and the second one takes over when the first one dies. Any other name gets
all events, too. A follower that dies while it handles an event gets that one again.
"""

from __future__ import annotations

import argparse
import asyncio
import os

import quorate

SESSION_S = 3.0
WEEK_S = 7 * 86_400


async def record(url: str, text: str) -> None:
    """Appends an event."""
    async with quorate.connect(url) as client:
        print(f"event {await client.log('events').append(text)}")


async def follow(url: str, consumer: str) -> None:
    """Handles each event in order, in one process at a time."""
    async with quorate.connect(url, session_timeout=SESSION_S) as client:
        events = client.log("events")
        await events.retain(age=WEEK_S)
        while True:
            try:
                async with client.lock(f"consumer {consumer}"):
                    async for event in events.consume(consumer):
                        print(f"{consumer} handles event {event.index}: {event.value}", flush=True)
                        await events.save(consumer, event.index + 1)
            except (quorate.EntriesMissed, quorate.SessionLost) as error:
                print(f"{consumer} begins again: {error}", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("record").add_argument("text", nargs="+")
    commands.add_parser("follow").add_argument("consumer", help="a name")
    options = parser.parse_args()
    try:
        if options.command == "record":
            asyncio.run(record(options.url, " ".join(options.text)))
        else:
            asyncio.run(follow(options.url, options.consumer))
    except KeyboardInterrupt:
        raise SystemExit(130) from None
