"""Sends the streams of tasks to browsers, as server-sent events. It needs FastAPI 0.135 or newer.

    quorate dev
    quorate worker --handlers tasks.py --processes 1
    uvicorn server:app --timeout-graceful-shutdown 5

    curl -b session=ada localhost:8000/answers --json '{"prompt": "one word at a time"}'
    curl -b session=ada -N localhost:8000/answers/ID
"""

import hashlib
from typing import Annotated

from fastapi import Body, Cookie, Depends, FastAPI, HTTPException
from fastapi.sse import EventSourceResponse
from quorate.client import AsyncQuorateClient, QuorateError

app = FastAPI()
client = AsyncQuorateClient()


async def get_user(session: Annotated[str, Cookie()]) -> str:
    """Replace this with your own login. Here, each value of the cookie is a user."""
    return hashlib.sha256(session.encode()).hexdigest()[:32]


User = Annotated[str, Depends(get_user)]


async def require_owner(id: str, user: User) -> None:
    """This is a dependency, because the route itself runs after the status has been sent."""
    try:
        task = await client.get(id)
    except QuorateError as error:
        if error.code in ("taskNotFound", "invalidRequest"):
            raise HTTPException(404) from None
        raise
    if task.fields["labels"].get("user") != user:
        raise HTTPException(404)


@app.post("/answers")
async def ask(prompt: Annotated[str, Body(embed=True)], user: User):
    task = await client.submit("answer", prompt, labels={"user": user})
    return {"id": task.id}


@app.get("/answers/{id}", response_class=EventSourceResponse, dependencies=[Depends(require_owner)])
async def follow(id: str):
    async for event in client.stream(id):
        # The whole task would reveal its input and its stack traces.
        yield {"type": "end", "state": event.task.state} if event.type == "end" else event
