"""Measures how fast Celery runs on Quorate, on Redis, and on RabbitMQ with a quorum queue.

One thread publishes tiny tasks, and one worker with two processes runs them. The brokers take turns in each
round, and the table has the medians. The program starts and ends all servers itself, on loopback. It needs
redis-server, rabbitmq-server, rabbitmqctl and epmd on the PATH, and Python's client for Redis.
"""

from __future__ import annotations

import os
import statistics
from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from quorate.bench.harness.arguments import count, directory, make_list_parser, option, say
from quorate.bench.harness.launcher import temporary_directory
from quorate.bench.harness.program import Program
from quorate.bench.harness.servers import make_directory
from quorate.bench.load.runs.machine import describe_host
from quorate.bench.load.tasks.brokers import BROKERS
from quorate.bench.load.tasks.measuring import Round, measure


def format_table(rounds: Mapping[str, Sequence[Round]]) -> str:
    """Formats a table with the medians of each broker, and the ratios of the first broker to each of the
    others."""
    medians = {
        name: [*map(statistics.median, zip(*broker_rounds, strict=True))]
        for name, broker_rounds in rounds.items()
    }
    rows = [["", "published/s", "run/s", "whole way/s", "one task, ms"]]
    rows += [[name, *(f"{rate:,.0f}" for rate in row[:3]), f"{row[3]:.1f}"] for name, row in medians.items()]
    first, *others = medians
    for other in others:
        ratios = (f"{ours / theirs:.2f}" for ours, theirs in zip(medians[first], medians[other], strict=True))
        rows.append([f"{first} / {other}", *ratios])
    return "\n".join(f"{row[0]:<20}" + "".join(f"{cell:>14}" for cell in row[1:]) for row in rows)


def main() -> None:
    """Measures, and prints the table."""
    program = Program("tasks", __doc__)
    option(
        program,
        "--brokers",
        "to measure",
        type=make_list_parser(BROKERS, "broker"),
        default=",".join(BROKERS),
    )
    option(program, "--tasks", "how many tasks each rate is measured with", type=count, default=2000)
    option(program, "--rounds", "how often each broker is measured", type=count, default=3)
    option(program, "--data", "a directory on the disk for the brokers' data", type=directory)
    with (
        program.running() as arguments,
        temporary_directory(arguments.data) as scratch,
        ExitStack() as cleanup,
    ):
        machine = describe_host(scratch)
        urls = {}
        for name in dict.fromkeys(arguments.brokers):
            say(f"starting {name}")
            urls[name] = cleanup.enter_context(BROKERS[name](make_directory(scratch, name)))
        rounds: dict[str, list[Round]] = {name: [] for name in urls}
        for number in range(1, arguments.rounds + 1):
            for name, url in urls.items():
                rounds[name].append(measure(url, arguments.tasks, scratch))
                summary = ", ".join(
                    f"{key} {value:,.1f}" for key, value in rounds[name][-1]._asdict().items()
                )
                say(f"round {number}, {name}: {summary}; load average {os.getloadavg()[0]:.1f}")
        print(f"{machine.cores} cores of {machine.cpu}; {machine.disk}")
        print(format_table(rounds))


if __name__ == "__main__":
    main()
