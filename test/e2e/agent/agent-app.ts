/** An application that embeds an agent, with the options in its argument. It prints its events. */
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { startAgent } from '../../../src/agent/index.ts';
import { defineHandlers } from '../../../src/worker/index.ts';

let blocks = 0;
const handlers = defineHandlers({
  echo: (input: unknown) => input,
  steps: async (_, { step, waitForSignal }) => [
    await step('pid', () => process.pid),
    await waitForSignal('go'),
  ],
  /** Only the first attempt hangs. */
  async hangs(path: string) {
    if (existsSync(path)) return;
    writeFileSync(path, '');
    await pause(3_600_000);
  },
  /** Computes until the file exists. */
  blocks(path: string) {
    while (!existsSync(path)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
    return blocks;
  },
});

// After a fatal error, a line on stdin starts the agent again.
for (;;) {
  const agent = await startAgent({
    ...JSON.parse(process.argv[2] as string),
    handlers,
    onBlocked: () => console.log(`blocked ${++blocks}`),
  });
  console.log('ready');

  const error = (await agent.failed) as NodeJS.ErrnoException;
  console.log(`failed ${error.code}, exit code ${process.exitCode}`);
  await once(process.stdin, 'data');
}
