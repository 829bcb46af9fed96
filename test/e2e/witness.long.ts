import { createHash } from 'node:crypto';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import t from '../exact-tap.js';
import { QuorateClient, type TaskList } from '../../src/client/index.js';
import { systemClock } from '../../src/clock.js';
import { faults, TestCluster, waitFor } from './cluster.js';

t.setTimeout(0);

const WITNESS = 3;
/** The approximate size of one task. */
const TASK_BYTES = 50_000;
const BATCH = 60;
/**
 * Mostly LevelDB's own files (its write-ahead log alone may reach 4 MiB). A copy of the submitted
 * data would be many times larger.
 */
const MAX_DIRECTORY_BYTES = 4 << 20;

function bytesIn(directory: string): number {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' }).reduce((sum, name) => {
    // LevelDB may delete a file between the two calls.
    const stat = statSync(join(directory, name), { throwIfNoEntry: false });
    return sum + (stat?.isFile() === true ? stat.size : 0);
  }, 0);
}

/**
 * Two full managers and a witness as real processes. Each is killed in turn, and no acknowledged
 * task is lost.
 */
t.test('two full managers and a witness: any one of them may die', async (t) => {
  const cluster = await TestCluster.start(t, {
    witnesses: [WITNESS],
    managerArgs: ['--log-retention-bytes', String(1 << 20)],
  });
  const { local } = cluster;
  const witness = local.addressOf(WITNESS);
  const throughWitness = new QuorateClient({
    managers: [witness],
    ...local.credentials,
    requestTimeout: 90_000,
  });
  t.teardown(() => throughWitness.close());
  const getDirectory = (serverId: number): string =>
    local.places.find((place) => place.serverId === serverId)?.directory as string;
  const child = (serverId: number) => {
    const found = local.managers.get(serverId);
    if (found === undefined) throw new Error(`manager ${serverId} was never started`);
    return found;
  };
  const metric = async (serverId: number, name: string): Promise<number> => {
    const text = await (await cluster.fetch(`${local.addressOf(serverId)}/metrics`)).text();
    const value = text.match(new RegExp(`^quorate_${name} (\\d+)$`, 'm'));
    if (value === null) throw new Error(`manager ${serverId} has no metric ${name}`);
    return Number(value[1]);
  };
  let passed = 0;
  let next = 0;
  const submit = async (client: QuorateClient): Promise<void> => {
    const tasks = Array.from({ length: BATCH }, () => {
      const id = `task-${next++}`;
      const text = id.padEnd(TASK_BYTES, '.');
      cluster.expected.set(id, createHash('sha256').update(text).digest('hex'));
      return {
        id,
        run: { type: 'handler' as const, name: 'digest', input: { text } },
        maxAttempts: 1000,
        backoff: { delay: 10 },
      };
    });
    for (const { id, error } of await client.submitMany(tasks)) {
      if (error !== null) throw new Error(`${id} was refused: [${error.code}] ${error.detail}`);
      cluster.acknowledged.add(id);
    }
    passed += BATCH * TASK_BYTES;
  };
  const small = (when: string): void => {
    const bytes = bytesIn(getDirectory(WITNESS));
    t.ok(
      bytes < MAX_DIRECTORY_BYTES,
      `${when}: ${bytes} bytes in the witness's directory, ${passed} bytes submitted`,
    );
  };

  // Every request goes to the witness's address.
  await submit(throughWitness);
  t.equal((await throughWitness.waitFor('task-0')).state, 'succeeded');
  const known = [...cluster.acknowledged];
  for (const consistency of ['linearizable', 'stale'] as const) {
    t.match(
      await throughWitness.getTask('task-0', { consistency }),
      { id: 'task-0', state: 'succeeded' },
      `${consistency}, from its address`,
    );
    const found: string[] = [];
    // On a busy machine a page may end before anything was found.
    for (let cursor: string | null = ''; cursor !== null; ) {
      const page: TaskList = await throughWitness.listTasks({
        consistency,
        ...(cursor === '' ? {} : { cursor }),
      });
      found.push(...page.tasks.map(({ id }) => id));
      cursor = page.cursor;
    }
    t.ok(found.length > 0 && found.every((id) => known.includes(id)), `${consistency}: a list`);
  }
  const cli = await cluster.cli('status');
  t.match(cli.stdout, new RegExp(`${WITNESS} +https://127[.0-9:]+ +witness`), 'status names it');
  let named: unknown = null;
  const agreed = async (): Promise<boolean> => {
    named = (
      (await (await cluster.fetch(`${witness}/v1/leader`)).json()) as {
        leader: { serverId: number } | null;
      }
    ).leader?.serverId;
    return named === (await local.leader());
  };
  await waitFor('it to name the leader', agreed, () => `it named ${named}`);
  await waitFor(
    'it to be ready',
    async () => (await cluster.fetch(`${witness}/readyz`)).status === 200,
  );
  const metrics = await (await cluster.fetch(`${witness}/metrics`)).text();
  t.match(metrics, /^quorate_raft_is_witness 1$/m);
  t.notMatch(metrics, /^quorate_tasks\{/m, 'it reports no task count, not even zero');

  // Kill the leader. The other full manager takes over with the witness's vote.
  const { serverId: killed } = await cluster.killLeader();
  t.not(killed, WITNESS);
  const killedMs = systemClock.nowMs();
  t.equal(await local.leader(), 3 - killed, 'the other full manager leads');
  const pauseMs = systemClock.nowMs() - killedMs;
  await submit(throughWitness);
  await cluster.settle();
  for (const id of known) t.equal((await cluster.client.getTask(id)).state, 'succeeded', id);
  small('one full manager is gone');
  await cluster.restart(killed);

  // Kill the witness. The full managers continue until they have compacted past the end of its log,
  // which depends on when they flush their state.
  await local.kill(child(WITNESS));
  const stood = await metric(await local.leader(), 'raft_last_index');
  for (let turn = 0; turn < 4; turn += 1) {
    await submit(cluster.client);
    await cluster.settle();
  }
  for (const serverId of [1, 2]) {
    let first = 0;
    const compacted = async (): Promise<boolean> => {
      first = await metric(serverId, 'raft_first_index');
      return first > stood + 1;
    };
    await waitFor(
      `manager ${serverId} to compact its log up to ${stood}`,
      compacted,
      () => `its log begins with ${first}`,
    );
  }
  await cluster.restart(WITNESS);
  // This may happen more than once if the leader changes meanwhile.
  let reported = '';
  const installed = async (): Promise<boolean> => {
    const text = await (await cluster.fetch(`${witness}/metrics`)).text();
    reported = (
      text.match(/^quorate_(snapshots_total|raft_(first|last|commit|applied)\w*)\b.*$/gm) ?? []
    ).join('; ');
    return /^quorate_snapshots_total\{outcome="received"\} [1-9]/m.test(text);
  };
  await waitFor('the witness to receive a snapshot', installed, () => reported);
  small('it received a snapshot in place of the compacted log');

  // The witness can now form a quorum with either full manager.
  const second = await cluster.killLeader();
  await submit(throughWitness);
  await cluster.settle();
  await cluster.restart(second.serverId);
  t.ok(passed > 4 * MAX_DIRECTORY_BYTES, `${passed} bytes of tasks were submitted`);
  small('at the end');
  t.ok(bytesIn(getDirectory(killed)) > MAX_DIRECTORY_BYTES, 'a full manager holds them');

  const verdict = await cluster.verdict();
  t.strictSame(faults(verdict), {});
  t.equal(verdict.completedOnce, next);
  t.comment(
    `${next} tasks; the other full manager led ${Math.round(pauseMs)} ms after the kill; ${bytesIn(getDirectory(WITNESS))} bytes on the witness`,
  );
  t.strictSame(await cluster.stop(), [], 'every process ended cleanly');
  t.strictSame(cluster.leftBehind(), []);
});
