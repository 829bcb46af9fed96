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
// As an application whose own cleanup takes long.
if (process.argv.includes('--own-listener')) process.on('SIGTERM', () => {});
if (process.argv.includes('--exit')) process.on('SIGTERM', () => process.exit(143));
await new Worker({
  nodeId: 'images-1',
  managers: (process.env['QUORATE_MANAGERS'] ?? '').split(','),
  token: process.env['QUORATE_TOKEN'],
  handlers,
}).start();
