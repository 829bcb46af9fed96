/** Damages the files of stopped managers, and checks that they start again and lose no task. */
import { createHash, randomBytes } from 'node:crypto';
import {
  appendFileSync,
  closeSync,
  existsSync,
  openSync,
  readdirSync,
  readSync,
  statSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { faults, TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { compact, listPayloadTables } from '../../support/storage/payload-tables.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** Flips a bit in the middle of a file. */
function flip(file: string): void {
  const fd = openSync(file, 'r+');
  const byte = Buffer.alloc(1);
  const at = statSync(file).size >> 1;
  readSync(fd, byte, 0, 1, at);
  byte[0] = (byte[0] as number) ^ 4;
  writeSync(fd, byte, 0, 1, at);
  closeSync(fd);
}

t.test(
  'a manager whose database was damaged while it was down comes back by itself, with every task',
  async (t) => {
    const cluster = await TestCluster.start(t);

    /** Submits tasks of three sizes, and notes their ids and results for `cluster.verdict`. */
    const submit = async (from: number, to: number): Promise<void> => {
      const tasks = Array.from({ length: to - from }, (_, index) => {
        const id = `task-${from + index}`;
        cluster.expected.set(id, createHash('sha256').update(id).digest('hex'));
        return {
          id,
          run: {
            type: 'handler' as const,
            name: 'digest',
            input: { text: id, padding: id.repeat([0, 300, 3000][index % 3] as number) },
          },
          maxAttempts: 1000,
          backoff: { delay: 10 },
        };
      });
      for (const { id } of await cluster.client.submitMany(tasks)) cluster.acknowledged.add(id);
    };

    await submit(0, 200);
    await cluster.settle();

    const { serverId } = await cluster.killLeader();
    const directory = cluster.local.places.find((place) => place.serverId === serverId)
      ?.directory as string;
    const files = readdirSync(join(directory, 'db')).filter(
      (name) => /\.(log|ldb)$/.test(name) && statSync(join(directory, 'db', name)).size > 1000,
    );
    t.ok(files.length > 0, files.join(', '));
    for (const name of files) flip(join(directory, 'db', name));
    await submit(200, 300);

    await cluster.restart(serverId);
    t.ok(existsSync(join(directory, 'db.damaged')), 'the damaged database was moved aside');
    const address = cluster.local.addressOf(serverId);
    await waitFor(
      `manager ${serverId} to be ready`,
      async () => (await cluster.fetch(`${address}/readyz`)).ok,
    );
    const metrics = await (await cluster.fetch(`${address}/metrics`)).text();
    t.match(metrics, /^# TYPE quorate_alerts /m);
    t.notMatch(metrics, /^quorate_alerts\{code="managerRepairing"/m);
    await cluster.settle();

    // While the leader is down, the vote of the repaired manager is needed.
    const other = await cluster.killLeader();
    await submit(300, 350);
    await cluster.restart(other.serverId);
    await cluster.settle();

    // No task was lost or completed twice, the managers agree, and every process stops cleanly.
    t.same(faults(await cluster.verdict()), {});
    t.equal(cluster.acknowledged.size, 350);
    t.same(await cluster.stop(), []);
  },
);

t.test(
  'a manager finds a damaged input while it serves, and its next start repairs it',
  async (t) => {
    const cluster = await TestCluster.start(t);
    const inputs = Array.from({ length: 60 }, () => randomBytes(100_000).toString('base64'));
    await cluster.client.submitMany(
      inputs.map((input, n) => ({ id: `task-${n}`, name: 'absent', input })),
    );

    // After a clean stop, the inputs are in the stored state, and not only in the log.
    const serverId = await cluster.local.leader();
    await cluster.local.stopOne(cluster.local.managers.get(serverId) as Child);
    const directory = cluster.local.places.find((place) => place.serverId === serverId)
      ?.directory as string;
    await compact(directory);
    flip(listPayloadTables(directory)[1] as string);

    const damaged = cluster.local.startManager(serverId);
    await damaged.ready;
    t.same(await cluster.local.stopsItself(damaged), { code: 1, signal: null });

    await cluster.restart(serverId);
    t.ok(existsSync(join(directory, 'db.damaged')), 'the damaged database was moved aside');
    t.match(await cluster.client.cluster.verify(), { outcome: 'consistent' });
    t.same(await cluster.stop(), []);
  },
);

t.test('managers whose last writes were all torn by one power cut elect a leader', async (t) => {
  const cluster = await TestCluster.start(t);
  await cluster.client.submit({ id: 'kept', run: { type: 'handler', name: 'absent' } });
  const { places } = cluster.local;
  await Promise.all([...cluster.local.managers.values()].map((child) => cluster.local.kill(child)));

  // A torn write in LevelDB's log: the header of a fragment (a checksum, the length 0x0bb8 or
  // 3,000, and a type), the first bytes of that fragment, and then unwritten sectors.
  const tail = Buffer.alloc(700_000).fill(Buffer.of(1, 2, 3, 4, 0xb8, 0x0b, 1), 0, 100);
  for (const { directory } of places)
    for (const name of readdirSync(join(directory, 'db')))
      if (name.endsWith('.log')) appendFileSync(join(directory, 'db', name), tail);

  await Promise.all(places.map(({ serverId }) => cluster.restart(serverId)));
  await cluster.client.cancel('kept');
  // Each manager has kept the torn bytes in `db.tails`.
  for (const { directory } of places) t.equal(readdirSync(join(directory, 'db.tails')).length, 1);
  t.same(await cluster.stop(), []);
});
