/** A program as the README shows it: a worker of the SDK, and nothing else. */
import { existsSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { defineHandlers, Worker } from '../../src/worker/index.js';

const handlers = defineHandlers({
  untilThere: async ({ file }: { readonly file: string }) => {
    while (!existsSync(file)) await pause(10);
    return { seen: file };
  },
});
await new Worker({
  nodeId: 'images-1',
  managers: (process.env['QUORATE_MANAGERS'] ?? '').split(','),
  token: process.env['QUORATE_TOKEN'],
  handlers,
}).start();
