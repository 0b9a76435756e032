"""A client pod's program. It holds locks and counts until SIGTERM, and fails at the first broken promise.

One session holds a lock all the time, and another waits for it. Both take turns at a second lock, and add 1
to a counter in each turn. The program prints each count, so the last line is the counter's value.
"""

import asyncio
import os
import signal
import socket

import quorate

POD = socket.gethostname()
SESSION_S = float(os.environ["SESSION_S"])


class Turns:
    """The state that the two sessions share, outside the cluster."""

    def __init__(self, count: int) -> None:
        self.count, self.token = count, 0
        self.is_taken = False
        self.stopping = asyncio.Event()

    async def take(self, client: quorate.Client) -> None:
        while not self.stopping.is_set():
            async with client.lock(f"{POD} turn") as grant:
                assert not self.is_taken, "the lock has two holders"
                assert grant.token > self.token, f"token {grant.token} follows {self.token}"
                self.is_taken, self.token = True, grant.token
                count = await client.counter("turns").add(1)
                assert count == self.count + 1, f"count {count} follows {self.count}"
                self.count = count
                print(count, flush=True)
                await asyncio.sleep(0.2)  # Gives the other session time to break in.
                self.is_taken = False


async def wait_in_vain(client: quorate.Client) -> None:
    async with client.lock(f"{POD} kept"):
        raise AssertionError("the kept lock has two holders")


async def main() -> None:
    async with (
        quorate.connect(session_timeout=SESSION_S) as holder,
        quorate.connect(session_timeout=SESSION_S) as rival,
        holder.lock(f"{POD} kept"),
        asyncio.TaskGroup() as tasks,
    ):
        turns = Turns(await holder.counter("turns").get())
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, turns.stopping.set)
        waiting = tasks.create_task(wait_in_vain(rival))
        await asyncio.gather(turns.take(holder), turns.take(rival))
        waiting.cancel()


if __name__ == "__main__":
    asyncio.run(main())
