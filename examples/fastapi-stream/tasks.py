"""A handler that streams its answer. server.py says how to run it."""

import asyncio
from collections.abc import AsyncIterator

from quorate import Context, handler, set_process_concurrency

# These tasks only wait for a model, so one process can run many of them.
set_process_concurrency(200)


async def ask_model(prompt: str) -> AsyncIterator[str]:
    """Stands in for a language model, and repeats the prompt word by word."""
    for word in prompt.split():
        await asyncio.sleep(0.05)
        yield f"{word} "


@handler
async def answer(prompt: str, context: Context) -> str:
    words = []
    async for word in ask_model(prompt):
        context.emit(word)
        words.append(word)
    return "".join(words)
