"""Takes the README's pictures of the dashboard: ``make screenshot``. It needs Chromium and five minutes."""

from __future__ import annotations

import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Final

import quorate.blocking
from tests.helpers.browser import browser, missing
from tests.helpers.devprocess import Dev

IMAGES: Final = Path(__file__).resolve().parents[1] / "images"
SECONDS: Final = 305
"""A little more than the charts show."""
QUEUES: Final = {"invoices": (4, 0.32), "mails": (3, 0.1), "thumbnails": (2, 0.3)}
"""Each work queue's workers, and the mean seconds of its tasks. Only the workers of the mails keep up."""


def take_orders(url: str, name: str, is_over: threading.Event) -> None:
    """Reads, writes, submits tasks, and waits for the other programs that do so."""
    random = Random(name)
    with quorate.blocking.connect(url, name=name) as client:
        orders = client.map("orders")
        while not is_over.wait(random.uniform(0, 0.1)):
            with client.lock("ledger"):
                number = client.counter("order-numbers").increment()
                orders.put(number, {"item": "lamp", "price": 30})
                time.sleep(0.05)
            for queue in QUEUES:
                client.work_queue(queue).submit(number, delay=60 if number % 20 == 0 else 0)
            for _ in range(10):
                orders.get(random.randint(1, number))


def run_tasks(url: str, queue: str, number: int, is_over: threading.Event) -> None:
    random = Random(f"{queue} {number}")
    with quorate.blocking.connect(url, name=f"{queue}-{number}") as client:
        for task in client.work_queue(queue).work():
            with task:
                if is_over.wait(random.expovariate(1 / QUEUES[queue][1])):
                    return


def main() -> None:
    if reason := missing():
        sys.exit(reason)
    is_over = threading.Event()
    with (
        tempfile.TemporaryDirectory() as folder,
        Dev("--leaders", "spread", nodes=3, groups=16) as dev,
        browser(Path(folder)) as window,
        ThreadPoolExecutor(32) as threads,
    ):
        dev.wait_until_ready()
        programs = [threads.submit(take_orders, dev.url, f"shop-{number}", is_over) for number in range(3)]
        programs += [
            threads.submit(run_tasks, dev.url, queue, number, is_over)
            for queue, (workers, _) in QUEUES.items()
            for number in range(workers)
        ]
        try:
            dashboard = f"http://127.0.0.1:{dev.port + 99}/"
            window.show(1280, 720)
            window.open(dashboard)
            time.sleep(SECONDS)  # The charts fill only as time passes.
            window.wait_for("3 of 3 nodes answer")
            window.picture(IMAGES / "dashboard.png", whole=False)
            window.show(1280, 400)
            window.open(f"{dashboard}#/queues")
            window.wait_for("thumbnails")
            window.picture(IMAGES / "queues.png", whole=False)
        finally:
            is_over.set()
            with quorate.blocking.connect(dev.url) as client:  # An idle worker ends only with a task.
                for queue, (workers, _) in QUEUES.items():
                    for _ in range(workers):
                        client.work_queue(queue).submit(None)
        for program in programs:
            program.result()
    print(IMAGES / "dashboard.png", IMAGES / "queues.png", sep="\n")


if __name__ == "__main__":
    main()
