/** A program as the README shows it: a worker of the SDK, and nothing else. */
import { existsSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { defineHandlers, Worker } from '../../../src/worker/index.ts';

const handlers = defineHandlers({
  untilThere: async ({ file }: { readonly file: string }) => {
    while (!existsSync(file)) await pause(10);
    return { seen: file };
  },
});
// As an application whose own cleanup takes long.
if (process.argv.includes('--own-listener')) process.on('SIGTERM', () => {});
if (process.argv.includes('--exit')) process.on('SIGTERM', () => process.exit(143));
// As a library that cleans up, and then lets the signal end the process without an `exit` event.
if (process.argv.includes('--raise'))
  process.once('SIGTERM', () => process.kill(process.pid, 'SIGTERM'));
const worker = new Worker({
  nodeId: 'images-1',
  managers: (process.env['QUORATE_MANAGERS'] ?? '').split(','),
  token: process.env['QUORATE_TOKEN'],
  handlers,
});
// As an application that does not wait for `close`. SIGHUP itself announces no shutdown.
if (process.argv.includes('--close-and-exit'))
  process.on('SIGHUP', () => {
    void worker.close();
    setImmediate(() => process.exit(0));
  });
if (process.argv.includes('--close-and-fail'))
  process.on('SIGHUP', () => {
    void worker.close();
    process.exit(1);
  });
await worker.start();
