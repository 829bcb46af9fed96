/**
 * Uses the features whose records have changed lately. A leader of this build writes them, and
 * managers of the previous release must reach the same state.
 */
import type { QuorateClient } from '../../../src/client/index.ts';
import type { Test } from '../../support/exact-tap.ts';
import { pinTo } from './saga-workload.ts';
import { getOutcome } from './stage.ts';
import { poll } from './workload.ts';

/** A leader and a worker of this build. */
interface Scene {
  readonly t: Test;
  readonly client: QuorateClient;
  readonly node: string;
  /** Differs from use to use. */
  readonly name: string;
}

const sh = (script: string) => ({ type: 'exec' as const, argv: ['sh', '-c', script] });

async function useQueues({ t, client, name }: Scene): Promise<void> {
  await client.apply({ queues: { [name]: { weight: 2 } } });
  await client.queues.update(name, { concurrency: 1 });
  await client.apply({ queues: { [name]: { weight: 3 } } });
  const { settings } = await client.queues.get(name);
  t.match(settings, { weight: 3, concurrency: 1 }, 'a file after an update');

  await client.queues.upsert(`${name}-sharer`, { limitedBy: name });
}

async function useTokens({ client, name }: Scene): Promise<void> {
  await client.tokens.create({ name, role: 'read', controlsQueues: true });

  const { id } = await client.tokens.create({ name: `${name}-revoked`, role: 'read' });
  await client.tokens.revoke(id);
}

async function useLongName({ client }: Scene): Promise<void> {
  const { id } = await client.submit('echo', null, { delay: '1d' });
  await client.signal(id, 'n'.repeat(200), null);
}

async function deleteParent({ t, client, name }: Scene): Promise<void> {
  const unique = { key: name, onConflict: 'coalesce' } as const;
  const { id } = await client.submit('trip', {}, { unique, logRetention: '1d' });
  await client.waitFor(id);
  const children = await client.listTasks({ handler: 'seat' });
  t.equal(children.length, 1);

  await client.deleteTask(id);
  for (const task of [{ id }, ...children])
    t.equal(await getOutcome(client.getTask(task.id)), 'taskNotFound', 'a deleted descendant');
}

async function retryAfterRollback({ t, client, name }: Scene): Promise<void> {
  await client.workflows.submit({
    id: name,
    tasks: [
      { id: 'charge', run: sh('true') },
      { id: 'ship', run: sh('false'), maxAttempts: 1, dependsOn: ['charge'] },
      { id: 'refund', run: sh('true'), dependsOn: [{ id: 'ship', on: 'ranAndFailed' }] },
    ],
  });
  await client.waitFor(name);

  const outcome = await getOutcome(client.retry(name));
  t.equal(outcome, 'retryRejected', 'a retry after a rollback');
  await client.retry(name, { afterRollback: true });
  await client.waitFor(name);
}

async function keepChunks({ t, client, node }: Scene): Promise<void> {
  const { id } = await client.submit('translates', null, { ...pinTo(node), backoff: { delay: 1 } });
  await client.waitFor(id);

  const chunks = [];
  for await (const event of client.stream(id)) if (event.type === 'chunk') chunks.push(event.value);
  t.same(chunks, ['page 1', 'page 2'], 'the chunks before a checkpoint');
}

async function maskSecret({ t, client, node, name }: Scene): Promise<void> {
  await client.secrets.set(name, { KEY: 'a long secret' });
  const task = { run: sh('echo $KEY'), secrets: ['KEY'], ...pinTo(node) };
  await client.apply({ name, secrets: ['KEY'], schedules: { print: { every: '1d', task } } });

  const { id } = await client.schedules.run(`${name}.print`);
  t.match((await client.waitFor(id)).result, { output: '***\n', stdoutMasked: true });
}

async function failRollout({ client, name }: Scene): Promise<void> {
  const update = { minHealthyTime: '1s', maxFailures: 0 };
  const untilRollout = (state: string) =>
    poll(`the rollout to be ${state}`, async () => {
      const { rollout } = await client.services.get(name);
      return rollout.state === state;
    });

  await client.services.upsert(name, { command: ['sleep', '1h'], update });
  await untilRollout('complete');
  await client.services.upsert(name, { command: ['false'], update });
  await untilRollout('rolledBack');
  await client.services.scale(name, 0);

  const cache = { image: 'redis', replicas: 0, disposable: ['/data'] };
  await client.services.upsert(`${name}-cache`, cache);
}

async function overlapSchedule({ client, name }: Scene): Promise<void> {
  await client.schedules.upsert(name, {
    every: '1s',
    overlap: 'skip',
    task: { run: sh('sleep 2') },
  });
  await poll('a skipped time', async () => (await client.schedules.get(name)).skipped > 0);
  await client.schedules.pause(name);
}

const USES = [
  useQueues,
  useTokens,
  useLongName,
  deleteParent,
  retryAfterRollback,
  keepChunks,
  maskSecret,
  failRollout,
  overlapSchedule,
];

export async function useNewFeatures(scene: Scene): Promise<void> {
  await Promise.all(USES.map((use) => use(scene)));
}
