/**
 * DBOS workflows of no-op steps. Driven over IPC by bench/steps.ts. They start directly in this
 * process, which is faster than through a queue, and each has a connection of its own.
 */
import { DBOS } from '@dbos-inc/dbos-sdk';
import { serve } from './remote.mjs';

const workflow = DBOS.registerWorkflow(
  async (steps) => {
    let sum = 0;
    for (let n = 0; n < steps; n++) sum += (await DBOS.runStep(async () => ({ n: 1 }), { name: `step ${n}` })).n;
    return sum;
  },
  { name: 'chain' },
);
let isLaunched = false;

serve(async ({ port, tasks, steps, seconds }) => {
  if (!isLaunched) {
    const systemDatabaseUrl = `postgresql://postgres@127.0.0.1:${port}/postgres`;
    DBOS.setConfig({ name: 'bench', systemDatabaseUrl, systemDatabasePoolSize: tasks + 4, runAdminServer: false, logLevel: 'error' });
    await DBOS.launch();
    isLaunched = true;
  }
  let done = 0;
  const started = performance.now();
  await Promise.all(
    Array.from({ length: tasks }, async () => {
      while (performance.now() - started < seconds * 1000) {
        const sum = await workflow(steps);
        done += sum;
      }
    }),
  );
  return { steps: done, seconds: (performance.now() - started) / 1000 };
});
