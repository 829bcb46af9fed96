/** Reads what version-12-story.ts has left as a user would, and continues its unfinished work. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { createHandlers, createReport, describe, LONG_TEXT } from './version-12-handlers.ts';

export async function checkVersion12(t: Test, address: string, token: string): Promise<void> {
  const access = { managers: [address], token };
  const effects: string[] = [];
  const client = new QuorateClient(access);
  const worker = new Worker({
    ...access,
    nodeId: 'continuer',
    handlers: createHandlers({ chargeStep: 'charge', isBroken: false, effects }),
    exec: true,
    execUser: String(process.getuid?.()),
    containers: false,
    capacity: { slots: 10 },
    dataDir: temporary(t),
    logger: silentLogger,
  });

  try {
    // The programs of the rest of the story are not meant to run.
    await client.queues.pause('default');
    await client.cluster.resume();
    await client.queues.resume('later');
    await worker.start();

    await checkPayloads(t, client);
    await checkArchives(t, client);
    await checkSteps(t, client, effects);
    await checkDeletes(t, client);
    await checkSharedGroups(t, client);
  } finally {
    await worker.close();
    await client.close();
  }
}

const finish = (client: QuorateClient, id: string) => client.waitFor(id, { timeout: '2m' });

async function checkPayloads(t: Test, client: QuorateClient): Promise<void> {
  for (const id of ['brotli-input', 'zstd-input', 'zstd-result'])
    t.match(
      await finish(client, id),
      { run: { input: LONG_TEXT }, result: { value: LONG_TEXT } },
      id,
    );

  const errors = [{ message: 'disk full', code: 'EIO' }];
  t.match(await client.getTask('shared-errors'), { result: { errors }, attempts: [{ errors }] });

  await client.signal('dated-children', 'go', null);
  const reports = [createReport(''), createReport(LONG_TEXT)];
  t.equal((await finish(client, 'dated-children')).result?.value, describe(reports));
  t.equal((await finish(client, 'dated-dependency')).result?.value, describe([createReport('')]));
}

async function checkArchives(t: Test, client: QuorateClient): Promise<void> {
  await client.retry('sent-cancelled');
  const run = await client.schedules.run('sends');
  const latest = await client.schedules.run('reports.daily');
  await client.applications.rollback('reports');
  await client.applications.waitFor('reports');
  const earlier = await client.schedules.run('reports.daily');

  const outputs = {
    'sent-task': 'sent-task',
    'sent-cancelled': 'sent-cancelled',
    'sent-array:1': 'sent-array',
    'sent-workflow:second': 'sent-workflow',
    'stdin-sent': 'note and stdin',
    'stdin-sentAlone': 'only stdin',
    'sends:manual-a': 'sent-schedule',
    [run.id]: 'sent-schedule',
    [`${latest.id}:second`]: 'second version',
    [`${earlier.id}:second`]: 'first version',
  };
  for (const [id, output] of Object.entries(outputs))
    t.match(await finish(client, id), { state: 'succeeded', result: { output } }, id);
  t.match(await finish(client, 'stdin-unreadable'), { result: { exitCode: 1 } });
  t.match(await client.getTask('sends:manual-a'), { startedBy: 'alice' });

  await finish(client, 'collects');
  const folder = join(temporary(t), 'files');
  await client.saveFiles('collects', folder);
  t.equal(readFileSync(join(folder, 'out'), 'utf8'), 'collected');
  t.match(await client.getTask('succeeded'), { result: { files: { count: 1, bytes: 2048 } } });
}

async function checkSteps(t: Test, client: QuorateClient, effects: string[]): Promise<void> {
  const alerts = await client.cluster.getAlerts();
  t.match(
    alerts.filter(({ code }) => code === 'stepMismatch'),
    [{ subject: 'renamed', text: /'pay'.*'charge'/ }],
  );
  await client.queues.resume('renamed');
  t.equal((await finish(client, 'renamed')).result?.value, 'receipt of charge');

  await client.signal('rerouted', 'go', null);
  t.equal((await finish(client, 'rerouted')).result?.value, 'receipt of by sea');
  t.same(effects.splice(0), [], 'no step or undo has run again');

  const children = await client.listTasks({ handler: 'dispatch' });
  const isHeld = (parent: string) => ({
    undo: 'outstanding',
    undoHeldBy: children.find(({ parentId }) => parentId === parent)?.id ?? 'its child',
  });
  t.match(await client.getTask('held'), isHeld('held'));
  await client.cancel('held');
  t.match(await finish(client, 'held'), { undo: 'done' });
  t.same(effects.splice(0), ['refund receipt of charge']);

  await client.retry('held-later');
  t.match(await finish(client, 'held-later'), isHeld('held-later'));
  t.same(effects.splice(0), ['charge'], 'the shipped order is not refunded');
}

async function checkDeletes(t: Test, client: QuorateClient): Promise<void> {
  t.match(await client.queues.get('keeping'), { counts: { kept: 2 } });
  const members = await client.workflows.listTasks('keeps');
  t.match(
    members.find(({ id }) => id === 'keeps:broke'),
    { error: 'EIO: the error was deleted with its task' },
  );
  await client.retry('keeps:uses');
  t.equal((await finish(client, 'keeps:uses')).result?.value, describe(['kept result']));

  for (const id of ['half-deleted', 'half-deleted:1'])
    await t.rejects(client.retry(id), { code: 'retryRejected', message: /delete.* has begun/ });
  await client.deleteTask('half-deleted');
  await t.rejects(client.getTask('half-deleted:1'), { code: 'taskNotFound' });

  await t.rejects(client.retry('refunded'), { message: containing('refund has run after') });
  await client.retry('outlives-dependency');
  t.equal((await finish(client, 'outlives-dependency')).result?.output, 'done');
}

async function checkSharedGroups(t: Test, client: QuorateClient): Promise<void> {
  // This task is behind the two others, so they would have started before it.
  await client.submit('echo', null, { id: 'group-free', queue: 'invoices', group: 'free' });
  await finish(client, 'group-free');
  t.match(await client.getTask('group-paused'), { state: 'pending' });

  await client.queues.resumeGroup('provider', 'paused');
  t.match(await finish(client, 'group-paused'), { state: 'succeeded' });
  t.match(await client.getTask('group-spent'), { state: 'pending', pendingReason: 'limit' });
}
