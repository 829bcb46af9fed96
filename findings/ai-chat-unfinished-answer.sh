#!/usr/bin/env bash
# @ai-sdk/react 4.0.192: `useChat` takes a response that ends before its `finish` chunk for a complete answer.
#
# Expected: the protocol has a last chunk, so a response without that chunk counts as an error or a disconnect.
# Happens:  the status becomes `ready`, and `onFinish` reports no problem. A response ends like this when the
#           web server dies behind a proxy that talks HTTP/1.0 to it. The script uses `Chat`, the class behind the hook.
# What to do: put a mark into the metadata of the `finish` chunk, and resume the stream if the mark is missing.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund @ai-sdk/react@4.0.192 react@19.3.1 zod@4.6.7

cat > show.js <<'JS'
import { Chat } from '@ai-sdk/react';

const chunks = [
  { type: 'start', messageId: 'answer' },
  { type: 'text-start', id: 'text' },
  { type: 'text-delta', id: 'text', delta: 'Your parcel is' },
];
globalThis.fetch = async () => new Response(chunks.map((chunk) => `data: ${JSON.stringify(chunk)}\n\n`).join(''));

const chat = new Chat({
  onFinish: ({ isAbort, isDisconnect, isError }) => console.log(JSON.stringify({ isAbort, isDisconnect, isError })),
});
await chat.sendMessage({ text: 'Hello' });
console.log(`${chat.status}: ${chat.lastMessage.parts[0].text}`);
JS

diff - <(node show.js) <<'SEEN'
{"isAbort":false,"isDisconnect":false,"isError":false}
ready: Your parcel is
SEEN
echo 'as described'
