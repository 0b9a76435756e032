"""A FastAPI service whose workers elect one scheduler among them.

    make dev                                     # in another terminal
    .venv/bin/pip install fastapi uvicorn
    .venv/bin/uvicorn --app-dir examples fastapi_scheduler:app --workers 4 --timeout-graceful-shutdown 5
    curl http://127.0.0.1:8000/

There is one scheduler however many workers and hosts run the service. If its process dies, another worker
takes over after the session timeout. If it is stopped, another one takes over at once. Without the timeout,
uvicorn would first wait for all open streams, such as server-sent events, and keep the scheduler meanwhile.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

import quorate

URL = os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400")
SESSION_S = 3.0
WORKER = f"{socket.gethostname()}/{os.getpid()}"
log = logging.getLogger("uvicorn.error")


async def schedule(client: quorate.Client) -> None:
    """Campaigns for as long as this worker runs, and does the scheduler's work whenever it leads."""
    while True:
        try:
            async with client.election("scheduler").campaign(WORKER) as term:
                log.info("%s is the scheduler, term %d", WORKER, term.term)
                while True:  # Cancelled if this worker is no longer the scheduler.
                    await client.counter("scheduler runs").increment()  # the work
                    await asyncio.sleep(1)
        except (quorate.SessionLost, quorate.Deposed) as error:
            log.warning("%s is no longer the scheduler: %s", WORKER, error)
        except Exception:
            log.exception("the scheduler has failed on %s", WORKER)
            await asyncio.sleep(1)  # Another worker takes over meanwhile.


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Connects each worker for as long as it serves."""
    async with quorate.connect(URL, session_timeout=SESSION_S) as client:
        async with asyncio.timeout(10):
            await client.reach()  # With a wrong URL, the service does not start, and says why.
        app.state.client = client
        async with asyncio.TaskGroup() as tasks:
            scheduler = tasks.create_task(schedule(client))
            yield
            scheduler.cancel()


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def show(request: Request) -> dict[str, object]:
    """Returns which worker is the scheduler, and how often the scheduler has run."""
    client: quorate.Client = request.app.state.client
    async with asyncio.timeout(5):
        leadership = await client.election("scheduler").leadership()
        runs = await client.counter("scheduler runs").get()
    return {"scheduler": leadership.leader and leadership.leader.data, "runs": runs, "answered by": WORKER}


@app.exception_handler(TimeoutError)
async def report_outage(request: Request, error: Exception) -> JSONResponse:
    """Answers 503 if the cluster cannot be reached."""
    return JSONResponse({"error": "the cluster does not answer"}, status_code=503)
