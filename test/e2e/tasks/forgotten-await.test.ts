/** A handler does not await a call of a shared client, and the client's connection rejects it. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { startCli, temporary, waitForExit } from '../../support/e2e/cluster.ts';
import { quoteSource, runProgram } from '../../support/e2e/program.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const HANDLERS = `
  const replies = [];
  setInterval(() => replies.shift()?.(), 5).unref();
  const incr = () => new Promise((_, reject) => replies.push(() => reject(new Error('WRONGTYPE'))));
  const never = () => new Promise(() => {});

  let failLateCall;

  export default {
    forgetLate: () => void new Promise((_, reject) => (failLateCall = reject)),
    innocent: () =>
      new Promise((resolve) =>
        replies.push(() => failLateCall(new Error('WRONGTYPE')), () => resolve('done')),
      ),
    forget: () => void incr(),
    rejectOwn: () => (Promise.reject(new Error('own')), never()),
    breakClient: () => (replies.push(() => { throw new Error('broken client'); }), never()),
  };`;

t.test('quorate worker logs the rejection, and lives', async (t) => {
  const cluster = await InProcessCluster.open(t, 1);
  const managers = [cluster.addressOf(1)];
  const client = cluster.closing(new QuorateClient({ managers }));
  const file = join(temporary(t), 'handlers.mjs');
  writeFileSync(file, HANDLERS);
  const worker = startCli(t, ['worker', '--allow', 'handlers', '--handlers', file], { managers });

  await client.run('forget', null);
  await waitFor('the log', () => /WRONGTYPE.*missing await/.test(worker.stderr()), worker.stderr);
  await t.rejects(client.run('rejectOwn', null, { maxAttempts: 1 }), { message: /own/ });

  await client.submit('breakClient', null);
  t.match(await waitForExit('an uncaught exception', worker), { code: 1, stderr: /broken client/ });
});

t.test('in a thread, the rejection does not fail the next task', async (t) => {
  const cluster = await InProcessCluster.open(t, 1);
  const managers = [cluster.addressOf(1)];
  const client = cluster.closing(new QuorateClient({ managers }));
  const file = join(temporary(t), 'handlers.mjs');
  writeFileSync(file, HANDLERS);
  const args = ['worker', '--allow', 'handlers', '--handlers', file, '--threads', '1'];
  const worker = startCli(t, args, { managers });

  await client.run('forgetLate', null);
  t.equal(await client.run('innocent', null, { maxAttempts: 1 }), 'done');
  await waitFor('the log', () => /WRONGTYPE.*missing await/.test(worker.stderr()), worker.stderr);
  await t.rejects(client.run('rejectOwn', null, { maxAttempts: 1 }), { message: /own/ });
});

t.test('in an application, Node.js decides', async (t) => {
  const managers = [(await InProcessCluster.open(t, 1)).addressOf(1)];
  const program = `
    import { Worker } from ${quoteSource('worker/index.ts')};
    const handlers = { noop: () => {} };
    await new Worker({ managers: ${JSON.stringify(managers)}, dataDir: null, handlers }).start();
    Promise.reject(new Error('of the application'));`;
  t.match(await runProgram(temporary(t), program), /^failed: .*of the application/s);
});
