"""What a user of ``quorate-client`` does. The tests run it on a wheel, ``make release`` also on a git URL."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

from tests.packaging.outside import call, dev_cluster

CLIENTS = """\
import asyncio, dataclasses, sys
from importlib.util import find_spec

import trio

import quorate, quorate.blocking

assert not any(map(find_spec, ("rocksdict", "hypercorn", "starlette", "google")))
url, tls = sys.argv[1], quorate.Tls("data/certs/ca.crt", "data/certs/client.crt", "data/certs/client.key")


@dataclasses.dataclass
class User:
    age: int


async def main():
    async with quorate.connect(url, tls=tls) as client, client.lock("job") as grant:
        visits = quorate.step(client.counter("visits").add, 1)
        print((await client.transact(quorate.step(grant.check), visits, across_groups=True))[1])


asyncio.run(main())
trio.run(main)
with quorate.blocking.connect(url, tls=tls) as client, client.lock("job"):
    users = client.map("users", type=User)
    users.put("alice", User(3))
    print(users.get("alice"))
"""
TASK_QUEUES = """\
import os, sys

import django.conf
from apscheduler.schedulers.background import BackgroundScheduler
from celery import Celery
from django.core.cache import cache

import quorate.celery

url = sys.argv[1].replace("quorate:", "quorates:")
for name, file in {"CA": "ca.crt", "CERT": "client.crt", "KEY": "client.key"}.items():
    os.environ[f"QUORATE_TLS_{name}"] = f"data/certs/{file}"

app = Celery(broker=url, backend=url)
result = app.send_task("double", [2])
with app.connection_for_read() as connection, connection.SimpleQueue("celery") as queue:
    print(queue.get().headers["task"])
app.backend.mark_as_done(result.id, 4)
print(result.get())

django.conf.settings.configure(CACHES={"default": {"BACKEND": "quorate.django.Cache", "LOCATION": url}})
cache.set("page", "cached")
print(cache.get("page"))

scheduler = BackgroundScheduler(timezone="UTC")
scheduler.add_jobstore("quorate", url=url)
scheduler.start(paused=True)
scheduler.add_job("time:time", "interval", hours=1, id="report")
print(*(job.id for job in scheduler.get_jobs()))
scheduler.shutdown()
"""
EXTRAS = ("apscheduler", "celery", "django")


def check_light_client(plain: Path, with_extras: Path, server: Path) -> None:
    """Runs programs against a cluster with TLS. The arguments are the folders with the programs of three
    installations: the light client, the same with ``EXTRAS``, and the complete Quorate."""
    with TemporaryDirectory(prefix="quorate-light-") as folder:
        place = Path(folder)
        with dev_cluster(server, place, "--tls", "--data", "data") as address:
            # A client must be able to read the list of revoked certificates, too.
            for command in ("client", "revoke"):
                call(server / "quorate", "cert", command, "lost", "--dir", "data/certs", cwd=place)
            printed = call(plain / "python", "-c", CLIENTS, f"quorate://{address}", cwd=place)
            assert printed.splitlines() == ["1", "2", "User(age=3)"], printed
            printed = call(with_extras / "python", "-c", TASK_QUEUES, f"quorate://{address}", cwd=place)
            assert printed.split() == ["double", "4", "cached", "report"], printed
