/**
 * Runs `true` again and again through the executor of the build whose folder is given: `slots` at
 * once, for some seconds.
 */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { createExecExecutor } from '../../src/worker/executors/exec/exec.js';
import { serve } from './processes.js';
import { AttemptOutput } from '../../src/worker/executors/output.js';
import { RUN_OPTIONS } from '../../src/model/model.js';

const from = async (path: string) =>
  import(pathToFileURL(join(process.argv[2] as string, 'dist', 'src', path)).href);
const create = (await from('worker/executors/exec/exec.js'))
  .createExecExecutor as typeof createExecExecutor;
const { systemClock } = await from('clock.js');
const { silentLogger } = await from('logger.js');
const executor = create({ nodeId: 'bench', clock: systemClock, logger: silentLogger });
const run = { type: 'exec', argv: ['true'], env: {}, cwd: null } as const;

serve<{ slots: number; seconds: number }, { rate: number }>(async ({ slots, seconds }) => {
  const startMs = performance.now();
  const untilMs = startMs + seconds * 1000;
  let epoch = 0;
  const slot = async (): Promise<void> => {
    while (performance.now() < untilMs) {
      epoch += 1;
      const { state } = await executor.start(
        {
          taskId: 'bench',
          epoch,
          attempt: 1,
          run,
          ...RUN_OPTIONS,
          stopTimeout: 1000,
        },
        { progress() {}, output: new AttemptOutput() },
      ).done;
      if (state !== 'succeeded') throw new Error(`true ${state}`);
    }
  };
  await Promise.all(Array.from({ length: slots }, slot));
  return { rate: (epoch * 1000) / (performance.now() - startMs) };
});
