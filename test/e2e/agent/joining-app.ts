/**
 * One of several processes on a data directory. It responds to each message, which names a
 * function of `commands`. Its argument has the options of `startAgent`.
 */
import { appendFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { startAgent } from '../../../src/agent/index.ts';
import { defineHandlers } from '../../../src/worker/index.ts';

const handlers = defineHandlers({
  echo: (input: unknown) => input,
  /** The text `!` kills the process while it has the volume, but only once. */
  append(text: string, { volumes }) {
    const path = join(volumes['notes'] as string, 'file');
    appendFileSync(path, text);
    const all = readFileSync(path, 'utf8');
    if (/^\w*!$/.test(all)) process.kill(process.pid, 'SIGKILL');
    return all;
  },
});
const starting = startAgent({ ...JSON.parse(process.argv[2] as string), handlers });
starting.catch(() => {});

const acknowledged: string[] = [];
let isLoading = true;
let load: Promise<unknown> | null = null;

const commands = {
  node: async () => (await starting).worker.nodeId,
  metrics: async () => (await starting).metrics(),
  /** A call that fails ends the process. */
  async startLoad() {
    const { client } = await starting;
    const call = async (caller: number): Promise<void> => {
      for (let count = 0; isLoading; count++) {
        if (caller === 0) {
          if ((await client.run('echo', count)) !== count) throw new Error('a wrong result');
          continue;
        }
        const { id } = await client.submit('echo', count);
        acknowledged.push(id);
        await client.waitFor(id);
      }
    };

    load = Promise.all([0, 1, 2].map(call));
  },
  acknowledged: () => acknowledged,
  async stopLoad() {
    isLoading = false;
    await load;
  },
  close: async () => (await starting).close({ timeout: '1m' }),
};
export type Commands = typeof commands;

process.on('message', async (name: keyof Commands) => {
  try {
    process.send?.({ value: await commands[name]() });
  } catch (error) {
    process.send?.({ error: `${(error as NodeJS.ErrnoException).code}: ${error}` });
  }
});
process.send?.({});
