/**
 * Checks the table "From 0.6.0 to 0.7.0" of docs/operations/upgrade.md. At each stage of the upgrade,
 * a feature must be available if it has what the table says that it needs, and must not be otherwise.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { QuorateClient } from '../../src/client/index.js';
import { QuorateError } from '../../src/protocol/errors.js';
import { sleep, systemClock } from '../../src/shared/clock.js';
import { waitFor } from '../e2e/cluster.js';
import type { Test } from '../exact-tap.js';
import { type Deployment, SLOTS } from './deployment.js';
import type { Release } from './machine.js';
import type { Workload } from './workload.js';

export interface Stage {
  readonly managers: Release;
  /** The release of the worker w1, on which the checks run. */
  readonly worker: Release;
  readonly isFinished: boolean;
}

const ON_W1 = [{ label: 'node.id', operator: 'in' as const, values: ['w1'] }];
/** On a busy machine a handler may not count as quick, and a burst then prefetches nothing. */
const MAX_BURSTS = 20;

/** Resolves to 'accepted', or to the code of the call's error. */
const getOutcome = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'accepted',
    (error: QuorateError) => error.code,
  );

const poll = <T>(what: string, look: () => Promise<T | false | undefined>): Promise<T> =>
  waitFor(what, () => sleep(systemClock, 250).then(look));

const withRoute = (route: { host: string } | { hosts: string[] }, command = 'true') => ({
  command: [command],
  replicas: 0,
  ports: ['http'],
  route,
});

/** Stores a conflict of routes and a halted queue on 0.6.0, for which 0.7.0 has new rules. */
export async function prepareFeatures({ clients: { old: client }, folder }: Deployment) {
  // The older service comes later in the alphabet, so that its name cannot make it win.
  for (const id of ['production', 'copy'])
    await client.services.upsert(id, withRoute({ host: 'contested.example' }));
  await client.queues.upsert('halting', { ordered: true, haltOnFailure: true });
  const task = {
    queue: 'halting',
    run: { type: 'exec' as const, argv: ['test', '-e', join(folder, 'repaired')] },
    unique: { key: 'nightly' },
    maxAttempts: 1,
  };
  await client.submit({ id: 'halt', ...task });
  await client.waitFor('halt');
  await client.submit({ id: 'behind-halt', ...task });
}

async function checkRouteConflict(t: Test, client: QuorateClient, stage: Stage): Promise<void> {
  const findLosers = async (): Promise<string[]> =>
    (await client.services.list())
      .filter(({ warnings }) => warnings?.some(({ code }) => code === 'routeConflict'))
      .map(({ id }) => id);
  const expected = stage.managers === 'new' ? ['copy'] : [];
  t.same(await findLosers(), expected, 'the older service keeps its route');
  // Once the upgrade is finished, a change stores the age of the route in the service.
  const changed = withRoute({ host: 'contested.example' }, crypto.randomUUID());
  await client.services.upsert('production', changed);
  t.same(await findLosers(), expected, 'a deploy does not make its route younger');
}

async function checkNewOptions(t: Test, client: QuorateClient, stage: Stage): Promise<void> {
  const refusal = stage.managers === 'new' ? 'upgradeUnfinished' : 'invalidRequest';
  const expected = stage.isFinished ? 'accepted' : refusal;
  const route = { hosts: ['one.example', 'two.example'] };
  t.equal(await getOutcome(client.services.upsert('hosts', withRoute(route))), expected, 'hosts');
  const service = {
    command: ['sleep', '1h'],
    files: [{ target: '/key', content: 'secret', mode: '0600' }],
    constraints: ON_W1,
    update: { minHealthyTime: '0s' },
  };
  t.equal(await getOutcome(client.services.upsert('mode', service)), expected, 'mode');
  if (!stage.isFinished) return;
  if (stage.worker === 'new') await client.services.waitFor('mode');
  else {
    const { id } = await poll('an instance', async () => {
      return (await client.services.get('mode')).instances[0];
    });
    t.match(JSON.stringify(await client.explain(id)), /upgrade it to 0\.7\.0/, 'it waits');
  }
  await client.services.delete('mode');
  await poll('the service to be removed', async () =>
    (await client.services.list()).every(({ id }) => id !== 'mode'),
  );
}

async function checkRetrying(t: Test, client: QuorateClient, stage: Stage): Promise<void> {
  const listRetrying = async () => client.listTasks({ state: 'retrying', queue: 'postponed' });
  const expected = stage.managers === 'new' ? 'accepted' : 'invalidRequest';
  t.equal(await getOutcome(listRetrying()), expected, 'the filter retrying');
  const groups = await getOutcome(client.queues.getGroups('halting'));
  t.equal(groups === 'accepted', stage.managers === 'new', `the waiting groups: ${groups}`);
  if (stage.managers === 'old') return;
  const { id } = await client.submit('postponed', null, { constraints: ON_W1 });
  await poll('the step to be postponed', async () => {
    const { state, attempts } = await client.getTask(id);
    return state === 'pending' && attempts.length > 0;
  });
  const isRetrying = (await listRetrying()).some((task) => task.id === id);
  t.equal(isRetrying, !stage.isFinished, 'a postponed step counts as retrying until the finish');
  await client.retry(id);
  await client.waitFor(id);
}

async function checkOutputTimes(t: Test, client: QuorateClient, stage: Stage): Promise<void> {
  const run = { type: 'exec' as const, argv: ['echo', 'hello'] };
  const { id } = await client.submit({ id: crypto.randomUUID(), run, constraints: ON_W1 });
  const { result } = await client.waitFor(id);
  const isStored = stage.isFinished && stage.worker === 'new';
  t.equal(result?.outputTimes !== undefined, isStored, 'the times in a result');

  const endless = { type: 'exec' as const, argv: ['sh', '-c', 'echo hello; exec sleep 1h'] };
  const running = await client.submit({ id: `${id}-endless`, run: endless, constraints: ON_W1 });
  for await (const { bytes, time } of client.logs(running.id, { follow: true, timestamps: true })) {
    if (bytes.length === 0) continue;
    const hasTimes = stage.managers === 'new' && stage.worker === 'new';
    t.equal(typeof time === 'number', hasTimes, 'the times in the log of a running task');
    break;
  }
  await client.cancel(running.id);
  await client.waitFor(running.id);
  await client.deleteTask(running.id);
}

async function checkUsage(t: Test, client: QuorateClient, stage: Stage): Promise<void> {
  const read = async () => (await client.cluster.getUsage({ serviceId: 'shop.db' })).tasks[0];
  if (stage.managers === 'old') return void (await t.rejects(read(), QuorateError, 'no usage'));
  if (stage.worker === 'new')
    await poll('the usage', async () => (await read())?.memoryMiB != null);
  else t.match(await read(), { memoryMiB: null }, 'an old worker reports no usage');
}

async function checkPrefetching(t: Test, work: Workload, stage: Stage): Promise<void> {
  const isExpected = stage.isFinished && stage.worker === 'new';
  let most = await work.runBurst(ON_W1);
  for (let count = 1; isExpected && most <= SLOTS && count < MAX_BURSTS; count++)
    most = await work.runBurst(ON_W1);
  t.equal(most > SLOTS, isExpected, `prefetching: up to ${most} tasks on ${SLOTS} slots`);
}

/** Only a finished upgrade ends the halt, and the failed attempt is then deleted from the records. */
async function checkHalt(t: Test, { clients, folder }: Deployment, stage: Stage): Promise<void> {
  const client = clients.new;
  if ((await getOutcome(client.getTask('halt'))) === 'taskNotFound') return;
  if (stage.isFinished) writeFileSync(join(folder, 'repaired'), '');
  const expected = stage.isFinished ? 'accepted' : 'uniqueConflict';
  t.equal(await getOutcome(client.retry('halt')), expected, 'the retry that ends a halt');
  if (!stage.isFinished) return;
  t.match(await client.waitFor('behind-halt'), { state: 'succeeded' });
  await client.deleteTask('halt');
}

export async function checkFeatures(t: Test, deployment: Deployment, work: Workload, stage: Stage) {
  t.comment(`the features with ${JSON.stringify(stage)}`);
  const client = deployment.clients.new;
  await checkRouteConflict(t, client, stage);
  await checkNewOptions(t, client, stage);
  await checkRetrying(t, client, stage);
  await checkOutputTimes(t, client, stage);
  await checkUsage(t, client, stage);
  await checkPrefetching(t, work, stage);
  await checkHalt(t, deployment, stage);
}
