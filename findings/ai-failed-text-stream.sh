#!/usr/bin/env bash
# ai 7.1.21 with @ai-sdk/openai 4.0.145: when the model fails, `textStream` ends normally, and `text` can resolve with half an answer.
#
# Expected: a failed request throws, so that the job around it fails and is retried.
# Happens:  `textStream` throws in none of the cases below. After an error in the middle of the answer,
#           `await result.text` does not throw either. If the response just ends early, not even `onError` is called.
# What to do: read `result.stream`, throw at a part of the type `error`, and then check `finishReason`.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund ai@7.1.21 @ai-sdk/openai@4.0.145 zod@4.6.7

cat > show.js <<'JS'
import { createOpenAI } from '@ai-sdk/openai';
import { streamText } from 'ai';

const half = { choices: [{ index: 0, delta: { content: 'Your parcel is' } }] };
const failure = { error: { message: 'overloaded' } };
const toResponse = (...events) => new Response(events.map((event) => `data: ${JSON.stringify(event)}\n\n`).join(''));

for (const [name, response] of [
  ['status 500', Response.json(failure, { status: 500 })],
  ['an error event', toResponse(half, failure)],
  ['an early end', toResponse(half)],
]) {
  const model = createOpenAI({ apiKey: 'none', fetch: async () => response }).chat('model');
  let errors = 0;
  const result = streamText({ model, prompt: 'Hello', maxRetries: 0, onError: () => errors++ });

  let streamed = '';
  for await (const text of result.textStream) streamed += text;
  const text = await result.text.then(() => 'resolves', () => 'rejects');
  console.log(`${name}: textStream gives "${streamed}", text ${text}, calls of onError: ${errors}`);
}
JS

diff - <(node show.js) <<'SEEN'
status 500: textStream gives "", text rejects, calls of onError: 1
an error event: textStream gives "Your parcel is", text resolves, calls of onError: 1
an early end: textStream gives "Your parcel is", text resolves, calls of onError: 0
SEEN
echo 'as described'
