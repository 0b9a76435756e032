"""A FastAPI service whose workers share one periodic job.

    make dev                                     # in another terminal
    .venv/bin/pip install fastapi uvicorn
    .venv/bin/uvicorn --app-dir examples fastapi_scheduler:app --workers 4 --timeout-graceful-shutdown 5
    curl http://127.0.0.1:8000/

The job runs once a second, however many workers and hosts run the service. If a worker dies, the others get
the next periods.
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
WORKER = f"{socket.gethostname()}/{os.getpid()}"
log = logging.getLogger("uvicorn.error")


async def schedule(client: quorate.Client) -> None:
    """Does the job in each period that this worker gets."""
    async for due in client.every("scheduler periods", 1):
        try:
            await client.counter("scheduler runs").increment()  # the work
            await client.value("last scheduler").set(WORKER)
        except Exception:
            log.exception("the job of %s has failed on %s", due, WORKER)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Connects each worker for as long as it serves."""
    async with quorate.connect(URL, call_timeout=5) as client:
        await client.reach()  # With a wrong URL, the service does not start, and says why.
        app.state.client = client
        async with asyncio.TaskGroup() as tasks:
            scheduler = tasks.create_task(schedule(client))
            yield
            scheduler.cancel()


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def show(request: Request) -> dict[str, object]:
    """Returns which worker ran the job last, and how often it has run."""
    client: quorate.Client = request.app.state.client
    last, runs = await client.value("last scheduler").get(), await client.counter("scheduler runs").get()
    return {"scheduler": last, "runs": runs, "answered by": WORKER}


@app.exception_handler(TimeoutError)
async def report_outage(request: Request, error: Exception) -> JSONResponse:
    """Answers 503 if the cluster cannot be reached."""
    return JSONResponse({"error": "the cluster does not answer"}, status_code=503)
