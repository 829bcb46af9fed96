/** Runs the task that repeats itself in docs/guides/schedules.md, as the guide prints it. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { transformSync } from 'esbuild';
import { defineHandlers, type Handlers, SuspendedError } from '../../../../src/index.ts';
import t from '../../../support/exact-tap.ts';
import { packageRoot } from '../../../support/package-root.ts';
import { hang, start } from '../../../support/sdk/step-cluster.ts';

/** Runs the block of the guide with these global names, and returns the handlers that it defines. */
function loadRecipe(globals: Record<string, unknown>): Promise<Handlers> {
  const guide = readFileSync(join(packageRoot(), 'docs/guides/schedules.md'), 'utf8');
  const [, block = ''] = /### A fixed pause between runs.*?```ts\n(.*?)```/s.exec(guide) ?? [];
  const { code } = transformSync(block.replace(/^import .*$/gm, ''), { loader: 'ts' });
  const body = `return (async () => { ${code}; return handlers; })()`;
  return new Function(...Object.keys(globals), body)(...Object.values(globals));
}

t.test('the task of the guide repeats through timeouts, errors and lost workers', async (t) => {
  const { cluster, client } = await start(t, { handlerWait: 0 });
  let answer: (signal: AbortSignal) => Promise<unknown> = hang;
  let requests = 0;
  const fetch = (_url: string, { signal }: { signal: AbortSignal }) => {
    requests++;
    return answer(signal);
  };
  const handlers = await loadRecipe({ defineHandlers, SuspendedError, client, fetch, alert() {} });
  await cluster.startWorker({ handlers });

  await cluster.advance('10m');
  t.ok(requests > 10, `${requests} requests have timed out`);

  answer = () => Promise.reject(new Error('refused'));
  await cluster.advance('2m');

  for (let losses = 0; losses < 12; losses++) {
    answer = hang;
    await cluster.advance('20s');
    answer = async () => new Response('');
    await cluster.loseWorker();
    await cluster.advance('20s');
  }

  const [task] = await client.listTasks({ handler: 'poll' });
  t.match(task, { finishedAt: null, lostAttempts: 12 });

  const before = requests;
  await cluster.advance('1m');
  t.equal(requests - before, 6, 'it still polls every ten seconds');

  await client.cancelTasks({ handler: 'poll' });
  await cluster.advance('1s');
  t.match(await client.listTasks({ handler: 'poll' }), [{ state: 'cancelled' }]);
});
