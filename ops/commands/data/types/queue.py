"""``quorate queue``: ordered elements, each of which is delivered to one consumer.

A queue is first in, first out. `poll` and `take` remove an element at once, so it is lost if its consumer
then fails. Use a [work queue](#work-queue) if that matters.

```console
$ quorate queue offer jobs sweep '{"mop": 2}' --capacity 2
$ quorate queue offer jobs dust; echo "exit code $?"
quorate: the queue 'jobs' has no room for more; offer again when elements were taken
exit code 4
$ quorate queue take jobs
sweep
$ quorate queue poll jobs
{"mop": 2}
$ quorate queue take jobs --timeout 1s; echo "exit code $?"
quorate: nothing arrived within 1 s
exit code 4
```

## queue watch

The key of an event is an index.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.ops.cli.arguments import ABSENT, Positive, ValueArgument, Whole
from quorate.ops.cli.exits import CONDITION, UNKNOWN, Failure, one_line
from quorate.ops.cli.output import Answer, Rows, answer_with, first
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import Commands, Option, declare_contents
from quorate.primitives.types.queue.handle import Queue, QueueFull

_CAPACITY: Final = Option(
    "capacity",
    Positive | None,
    None,
    "Maximum number of elements, if this command creates it; an existing one must have the same.",
)

commands: Final = Commands(Queue, opening=(_CAPACITY,))
app: Final = commands.app


@commands.create
async def offer(queue: Queue, value: ValueArgument, /, *more: ValueArgument) -> Answer:
    """Add elements at the end.

    Exit code 4: the queue is full. Exit code 6: it became full after some of the elements were added.

    Parameters
    ----------
    more
        More elements.
    """
    try:
        await queue.offer_many([value, *more])
    except QueueFull as full:
        if full.offered:
            text = f"the queue {queue.name!r} is full; only the first {full.offered} elements were added"
            raise Failure(text, UNKNOWN) from None
        raise Failure(one_line(full), CONDITION) from None
    return Answer({"name": queue.name, "offered": 1 + len(more)})


@commands.change
async def poll(queue: Queue) -> Answer | None:
    """Remove the first element, and print it.

    Exit code 3: the queue is empty.
    """
    return _element_answer(queue, await queue.poll(ABSENT))


@commands.wait
async def take(queue: Queue) -> Answer | None:
    """Remove the first element, and print it; wait for one if the queue is empty.

    Without --timeout, it waits indefinitely. Exit code 4: the timeout expired.
    """
    return _element_answer(queue, await queue.take())


@commands.change
async def configure(queue: Queue, /, *, capacity: Whole) -> Answer:
    """Change the capacity. Programs that still open the queue with an earlier capacity keep working.

    Parameters
    ----------
    capacity
        Maximum number of elements. 0 means no limit.
    """
    await queue.configure(capacity=capacity)
    return Answer({"name": queue.name, "capacity": capacity or None})


@commands.query
async def peek(queue: Queue) -> Answer | None:
    """Print the first element without removing it.

    Exit code 3: the queue is empty.
    """
    return _element_answer(queue, await queue.peek(ABSENT))


@commands.query
async def items(queue: Queue, /, *, limit: Positive | None = None) -> Rows:
    """List all elements in order, without removing them."""
    return Rows(("value",), ({"value": one} async for one in first(queue.elements(), limit)))


declare_contents(commands, "elements")
declare_watch(commands)


def _element_answer(queue: Queue, value: Any) -> Answer | None:
    return None if value is ABSENT else answer_with(name=queue.name, value=value)
