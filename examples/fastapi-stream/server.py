"""Sends the streams of tasks to browsers, as server-sent events.

    quorate dev
    quorate worker --handlers tasks.py --processes 1
    uvicorn server:app --timeout-graceful-shutdown 5

    curl -b session=ada localhost:8000/answers --json '{"prompt": "one word at a time"}'
    curl -b session=ada -N localhost:8000/answers/ID
"""

import asyncio
import hashlib
import json
import logging
from collections.abc import AsyncIterator
from typing import Annotated

from fastapi import Body, Cookie, Depends, FastAPI, HTTPException
from fastapi.responses import StreamingResponse
from quorate.client import AsyncQuorateClient, QuorateError

# By default, nginx and many load balancers close a connection that is silent for 60 seconds.
KEEP_ALIVE_SECONDS = 15
MAX_WAITING_EVENTS = 100
END_OF_EVENTS = ""

app = FastAPI()
client = AsyncQuorateClient()


async def get_user(session: Annotated[str, Cookie()]) -> str:
    """Replace this with your own login. Here, each value of the cookie is a user."""
    return hashlib.sha256(session.encode()).hexdigest()[:32]


User = Annotated[str, Depends(get_user)]


async def require_owner(id: str, user: User) -> None:
    try:
        task = await client.get_task(id)
    except QuorateError as error:
        if error.code in ("taskNotFound", "invalidRequest"):
            raise HTTPException(404) from None
        raise
    if task.fields["labels"].get("user") != user:
        raise HTTPException(404)


async def read_events(id: str, events: asyncio.Queue[str]) -> None:
    try:
        async for event in client.stream(id):
            # The whole task would reveal its input and its stack traces.
            data = {"type": "end", "state": event.task.state} if event.type == "end" else vars(event)
            await events.put(f"data: {json.dumps(data)}\n\n")
    except Exception:
        # The response ends without the event "end", so the page will reconnect.
        logging.exception("could not read the stream of %s", id)
    await events.put(END_OF_EVENTS)


async def write_events(id: str) -> AsyncIterator[str]:
    """Sends all waiting events in one write. A write for each word would keep the event loop busy."""
    events: asyncio.Queue[str] = asyncio.Queue(MAX_WAITING_EVENTS)
    reader = asyncio.create_task(read_events(id, events))
    try:
        batch: list[str] = []
        while END_OF_EVENTS not in batch:
            try:
                batch = [await asyncio.wait_for(events.get(), KEEP_ALIVE_SECONDS)]
            except asyncio.TimeoutError:
                batch = [": keep-alive\n\n"]
            batch += [events.get_nowait() for _ in range(events.qsize())]
            yield "".join(batch)
    finally:
        reader.cancel()


@app.post("/answers")
async def ask(prompt: Annotated[str, Body(embed=True)], user: User):
    task = await client.submit("answer", prompt, labels={"user": user})
    return {"id": task.id}


@app.get("/answers/{id}", dependencies=[Depends(require_owner)])
async def follow(id: str):
    # The second header tells nginx not to hold the events back.
    headers = {"cache-control": "no-cache", "x-accel-buffering": "no"}
    return StreamingResponse(write_events(id), media_type="text/event-stream", headers=headers)
