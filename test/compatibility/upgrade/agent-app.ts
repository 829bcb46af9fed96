/** An application that embeds the agent of its machine. Its parent calls its client by messages. */
import { join } from 'node:path';
import handlers from './all-handlers.ts';

export interface Call {
  readonly id: number;
  /** Such as `['queues', 'get']`. */
  readonly path: readonly string[];
  readonly args: readonly unknown[];
}

const { startAgent } = await import(join(import.meta.dirname, 'quorate/dist/lib/agent.js'));
const { client, failed, close } = await startAgent({
  dataDir: join(import.meta.dirname, 'data'),
  handlers,
});

void failed.then(() => process.exit(1));
process.once('disconnect', () => process.exit(1));
process.once('SIGTERM', () => close({ timeout: '1s' }).then(() => process.exit(0)));

process.on('message', async ({ id, path, args }: Call) => {
  const target = path.slice(0, -1).reduce((object, name) => object[name], client);
  try {
    process.send?.({ id, value: await target[path.at(-1) as string](...args) });
  } catch (error) {
    process.send?.({ id, error: String(error) });
  }
});

process.send?.('ready');
