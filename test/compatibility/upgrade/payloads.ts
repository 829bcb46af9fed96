/**
 * Large inputs and results between the clients and workers of both releases, at each stage of an
 * upgrade.
 */
import { deepStrictEqual } from 'node:assert';
import { join } from 'node:path';
import type * as Sdk from '../../../src/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { BUILDS, type Release } from './machine.ts';
import { MANAGERS, startMixedCluster } from './mixed-cluster.ts';
import { repeat } from './workload.ts';

t.setTimeout(0);

const RELEASES = ['old', 'new'] as const;
const VALUES = [
  { id: 2n ** 64n, rows: Array.from({ length: 500 }, (_, n) => Math.sin(n)) },
  Buffer.alloc(5000, 'ab'),
];
/** After this many small submits, a client has opened its submit socket. */
const SMALL_CALLS = 40;

/** A client, and a worker whose handlers begin with the name of its release. */
async function startApplication(t: Test, release: Release, managers: string[]) {
  const sdk: typeof Sdk = await import(join(BUILDS[release], 'dist/lib/index.js'));
  const handlers: Sdk.Handlers = {
    [`${release}-echo`]: async (input) => input,
    [`${release}-large`]: async () => VALUES[0],
    [`${release}-gather`]: async (_, { results }) => (await results())[0]?.value,
  };
  const worker = new sdk.Worker({ managers, handlers, nodeId: release, dataDir: null });
  await worker.start();
  const client = new sdk.QuorateClient({ managers });
  t.teardown(() => Promise.all([worker.close(), client.close()]));
  return client;
}

async function checkPayloads(t: Test): Promise<void> {
  const mixed = await startMixedCluster(t, temporary(t), {
    plainText: 'the clients and workers of this test have no tokens',
  });
  const { cluster, verify, lead, changeManager } = mixed;
  const managers = MANAGERS.map((id) => cluster.addressOf(id));
  const clients = {
    old: await startApplication(t, 'old', managers),
    new: await startApplication(t, 'new', managers),
  };
  const tasks: { id: string; name: string; value: unknown }[] = [];

  const playStage = async (stage: string): Promise<void> => {
    for (const sender of RELEASES)
      for (const worker of RELEASES)
        for (const value of VALUES) {
          const task = { id: `task-${tasks.length}`, name: `${worker}-echo`, value };
          tasks.push(task);
          t.same(await clients[sender].run(task.name, value, { id: task.id }), value, stage);
          const options = { dependsOn: [task.id] };
          t.same(await clients[sender].run(`${sender}-gather`, null, options), value);
        }

    for (const client of Object.values(clients)) {
      for (const { id, name, value } of tasks) {
        t.match(await client.getTask(id), { run: { input: value }, result: { value } });
        t.match(await client.submit(name, value, { id }), { existing: true });
      }
      for (let count = 0; count < SMALL_CALLS; count++) await client.run('new-large');
      t.same(await client.run('new-large'), VALUES[0], 'on a submit socket');
    }
    await verify(stage);
  };

  const upgradeLastUnderLoad = async (): Promise<void> => {
    const stops = RELEASES.flatMap((sender) =>
      RELEASES.map((worker) =>
        repeat(t, 10, async () => {
          deepStrictEqual(await clients[sender].run(`${worker}-echo`, VALUES[0]), VALUES[0]);
        }),
      ),
    );
    await changeManager(1, 'new');
    await lead(3);
    for (const stop of stops) {
      const { count, errors } = await stop();
      t.same(errors, [], `${count} calls around the last restart`);
    }
  };

  await playStage('all managers are old');
  for (const id of [2, 3]) await changeManager(id, 'new');
  await lead(2);
  await playStage('a new leader has an old follower');
  await upgradeLastUnderLoad();
  await playStage('all managers are new');
  for (const id of MANAGERS) await changeManager(id, 'new');
  await playStage('the managers have read their records again');

  const headers = { 'x-quorate-payloads': '1', 'x-quorate-zstd': '1' };
  const stored = await fetch(`${managers[0]}/v1/tasks/${tasks.at(-1)?.id}`, { headers });
  const encoded = { payload: { encoding: 'zstd' } };
  t.match(await stored.json(), { run: encoded, result: encoded }, 'the test has met zstd');
}

t.test('each release reads the large values of the other', { timeout: 0 }, checkPayloads);
