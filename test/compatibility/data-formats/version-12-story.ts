/**
 * The part of the story with what cluster version 12 has added. version-12-checks.ts reads it back,
 * and continues the unfinished work, most of which waits in the paused queue `later`.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildArchive } from '../../../src/client/files/pack.ts';
import { QuorateClient } from '../../../src/client/index.ts';
import { findTask } from '../../../src/cluster/queries/views.ts';
import { nodeId, type ScheduleId, taskId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/index.ts';
import { waitUntil } from '../../support/wait.ts';
import type { Stage } from './field-story.ts';
import { createHandlers, LONG_TEXT, type Surroundings } from './version-12-handlers.ts';

const LATER = { queue: 'later' };
const ONCE = { queue: 'twelve', maxAttempts: 1 };
/** Nothing comes due, so only a manual run starts. */
const RARELY = { every: '1000d', overlap: 'allow' } as const;

const call = (name: string, input: unknown = null) => ({ type: 'handler', name, input }) as const;
const sh = (script: string) => ({ type: 'exec', argv: ['sh', '-c', script] }) as const;

const untilPending = (client: QuorateClient, id: string, reason: string) =>
  waitUntil(`${id} waits`, async () => (await client.getTask(id)).pendingReason === reason);

/** Needs the node `serving`. `directory` is for the files to send. */
export async function playVersion12Story(stage: Stage, address: string, directory: string) {
  const world: Surroundings = { chargeStep: 'charge', isBroken: false, effects: [] };
  const managers = [address];
  const client = new QuorateClient({ managers });
  const worker = new Worker({
    nodeId: 'twelve',
    managers,
    handlers: createHandlers(world),
    exec: false,
    containers: false,
    devices: { gpu: [] },
    capacity: { slots: 10, cpuMillis: 1000, memoryMiB: 1024 },
    dataDir: null,
    logger: silentLogger,
  });
  await worker.start();

  try {
    await client.queues.pause(LATER.queue);
    await addPayloads(client);
    await addDates(client);
    await addArchives(client, stage, directory);
    await addRenamedStep(client, world);
    await addSagas(client, world);
    await addKeptMembers(client, world);
    await addInterruptedDelete(client, stage);
    await addRetryMarks(client, stage);
    await addSharedGroups(client);
  } finally {
    await worker.close();
    await client.close();
  }

  const getNodeState = () => stage.replica.state.nodes.get(nodeId('twelve'))?.state;
  await waitUntil('the worker has left', () => getNodeState() !== 'ready');
}

/** A new client sends its first large input with Brotli, and the later ones with zstd. */
async function addPayloads(client: QuorateClient): Promise<void> {
  for (const id of ['brotli-input', 'zstd-input'])
    await client.submit({ id, run: call('echo', LONG_TEXT), ...LATER });

  await client.submit({ id: 'zstd-result', run: call('echo', LONG_TEXT), ...ONCE });
  await client.submit({ id: 'shared-errors', run: call('break', 'disk full'), ...ONCE });
  for (const id of ['zstd-result', 'shared-errors']) await client.waitFor(id);
}

async function addDates(client: QuorateClient): Promise<void> {
  await client.submit({ id: 'dated-children', run: call('summarize'), ...ONCE });
  await client.submit({ id: 'dated', run: call('report', ''), ...ONCE });
  const dependsOn = ['dated'];
  await client.submit({ id: 'dated-dependency', run: call('useResults'), dependsOn, ...LATER });

  await client.waitFor('dated');
  const hasReports = async (): Promise<boolean> =>
    (await client.listCheckpoints('dated-children')).some(({ name }) => name === 'go');
  await waitUntil('the children have reported', hasReports);
  await untilPending(client, 'dated-children', 'suspended');
}

/** Each archive has the file `note` with a text of its own. */
async function addArchives(client: QuorateClient, { propose }: Stage, directory: string) {
  mkdirSync(directory, { recursive: true });
  const pack = async (note: string, stdin?: string, paths = ['.']): Promise<string> => {
    writeFileSync(join(directory, 'note'), note);
    const bytes = stdin === undefined ? undefined : Buffer.from(stdin);
    return (await buildArchive({ paths, cwd: directory, stdin: bytes })).archive;
  };
  const task = { run: sh('cat note'), ...LATER };

  for (const id of ['sent-task', 'sent-cancelled'])
    await client.submit({ id, ...task, archive: await pack(id) });
  await client.cancel('sent-cancelled');

  const array = { from: 0, to: 1 };
  await client.submit({ id: 'sent-array', ...task, array, archive: await pack('sent-array') });

  const tasks = [
    { id: 'first', ...task },
    { id: 'second', ...task, dependsOn: ['first'] },
  ];
  const archive = await pack('sent-workflow');
  await client.workflows.submit({ id: 'sent-workflow', tasks, archive });

  const stdins = [
    ['sent', 'cat note -', await pack('note and ', 'stdin')],
    ['sentAlone', 'cat', await pack('', 'only stdin', [])],
    ['unreadable', 'cat', undefined],
  ] as const;
  for (const [stdin, script, archive] of stdins) {
    const run = { ...sh(script), stdin };
    await client.submit({
      id: `stdin-${stdin}`,
      ...ONCE,
      ...LATER,
      run,
      ...(archive && { archive }),
    });
  }

  const collects = { ...sh('printf collected > out'), collect: ['out'] };
  await client.submit({ id: 'collects', run: collects, ...LATER });

  await client.schedules.upsert('sends', {
    ...RARELY,
    task: { ...task, archive: await pack('sent-schedule') },
  });
  const run = { id: 'sends' as ScheduleId, taskId: taskId('sends:manual-a'), actor: 'alice' };
  await propose({ type: 'triggerSchedule', ...run });

  // Only the application's history has the first version's archive.
  for (const note of ['first version', 'second version']) {
    const workflow = { tasks, archive: await pack(note) };
    await client.apply({ name: 'reports', schedules: { daily: { ...RARELY, workflow } } });
    await client.applications.waitFor('reports');
  }
}

async function addRenamedStep(client: QuorateClient, world: Surroundings): Promise<void> {
  const id = 'renamed';
  await client.submit({ id, run: call('pay'), queue: id, maxAttempts: 1 });
  await untilPending(client, id, 'suspended');

  world.chargeStep = 'pay';
  await client.signal(id, 'go', null);
  await waitUntil('the task is postponed', async () =>
    (await client.getTask(id)).attempts.some(({ outcome }) => outcome === 'postponed'),
  );
  await client.queues.pause(id);
  await waitUntil('the task rests', async () => (await client.getTask(id)).state === 'pending');
}

/** One parent has `undoHeldBy` in its header. The other has got that mark after its end. */
async function addSagas(client: QuorateClient, world: Surroundings): Promise<void> {
  await client.submit({ id: 'held', run: call('fulfil', 'before'), ...ONCE });
  await client.waitFor('held');

  world.isBroken = true;
  await client.submit({ id: 'held-later', run: call('fulfil', 'after'), ...ONCE });
  await client.waitFor('held-later');
  world.isBroken = false;
  // A list of tasks would write the state, and leave less to replay.
  const id = must(world.lastDispatchId, 'the child has run');
  await client.retry(id);
  await client.waitFor(id);

  await client.submit({ id: 'rerouted', run: call('reroute'), ...ONCE });
  await untilPending(client, 'rerouted', 'suspended');
}

/** A failed workflow still needs two members that a user has deleted. */
async function addKeptMembers(client: QuorateClient, world: Surroundings): Promise<void> {
  const options = { queue: 'keeping', maxAttempts: 1 };
  world.isBroken = true;
  await client.workflows.submit({
    id: 'keeps',
    tasks: [
      { id: 'made', run: call('echo', 'kept result'), ...options },
      { id: 'broke', run: call('break', 'a private message'), ...options },
      { id: 'uses', run: call('useResults'), dependsOn: ['made'], ...options },
    ],
  });
  await client.waitFor('keeps');
  world.isBroken = false;

  for (const id of ['keeps:made', 'keeps:broke']) await client.deleteTask(id);
}

/** The leader has failed after the first command of a delete. */
async function addInterruptedDelete(client: QuorateClient, { replica, propose }: Stage) {
  const rootId = taskId('half-deleted');
  const run = { type: 'handler', name: 'break' } as const;
  await client.submit({ id: rootId, run, array: { inputs: ['a', 'b'] }, ...ONCE });
  await client.waitFor(rootId);

  const first = findTask(replica.state, taskId(`${rootId}:0`), replica.finished);
  const seqs = [must(first, 'the element is stored').status.finishedSeq];
  await propose({ type: 'purge', upTo: 0, seqs, rootId, byUser: true });
}

/** After the deletes, only `rolledBackBy` and `hadNoVariables` say whether a retry is safe. */
async function addRetryMarks(client: QuorateClient, { assign, report }: Stage): Promise<void> {
  await client.submit({ id: 'refunded', run: call('break', 'no parcel'), ...ONCE });
  const dependsOn = [{ id: 'refunded', on: 'ranAndFailed' } as const];
  await client.submit({ id: 'refund', run: call('echo'), dependsOn, ...ONCE });
  await client.waitFor('refund');
  await client.deleteTask('refund');

  const id = 'outlives-dependency';
  await client.submit({ id: 'gives-nothing', run: call('echo'), ...ONCE });
  await client.submit({ id, run: sh('printf done'), dependsOn: ['gives-nothing'], ...ONCE });
  await client.waitFor('gives-nothing');
  await assign('serving', id);
  await report('serving', id, 'running');
  await report('serving', id, 'failed');
  await client.deleteTask('gives-nothing');
}

/** In the shared queue, one group has spent its quota through a sharer, and another is paused. */
async function addSharedGroups(client: QuorateClient): Promise<void> {
  await client.queues.upsert('provider', { perGroup: { rateLimit: { max: 1, per: '1d' } } });
  for (const queue of ['orders', 'invoices'])
    await client.queues.upsert(queue, { limitedBy: 'provider' });
  await client.queues.pauseGroup('provider', 'paused');

  await client.submit({ id: 'spends', run: call('echo'), queue: 'orders', group: 'spent' });
  await client.waitFor('spends');
  for (const group of ['spent', 'paused'])
    await client.submit({ id: `group-${group}`, run: call('echo'), queue: 'invoices', group });
}
