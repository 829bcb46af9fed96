/**
 * Damages the directory of a real agent, and checks what `quorate recover --salvage-to` saves.
 *
 * The folder `db` is a LevelDB. Its `.log` file has the latest writes, which the next start turns
 * into a table file. The database holds both the Raft log and the records of the state, so a
 * salvage can rebuild a damaged record if it still has the log entries.
 */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { Level } from 'level';
import { readAccess } from '../../../src/agent/files.ts';
import { type AgentOptions, startAgent } from '../../../src/agent/index.ts';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { encodeTask } from '../../../src/cluster/codec/task-record.ts';
import { findTask } from '../../../src/cluster/queries/views.ts';
import { readTexts } from '../../../src/cluster/state/tasks/inputs-on-disk.ts';
import { payloadsOf, readPayload } from '../../../src/cluster/state/tasks/payloads.ts';
import { type Handlers, QuorateClient } from '../../../src/index.ts';
import { readLastWriteAlert } from '../../../src/manager/alerts/damaged-write.ts';
import { Recovery } from '../../../src/manager/bootstrap/recover.ts';
import { readUnapplied, replay } from '../../../src/manager/bootstrap/replay.ts';
import { openSalvage } from '../../../src/manager/bootstrap/salvage.ts';
import { openStopped } from '../../../src/manager/bootstrap/stopped-manager.ts';
import { taskId } from '../../../src/model/ids.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import { LOG_END, logKey } from '../../../storage/keys.ts';
import { readRemains } from '../../../storage/salvage.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { Terminal } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { checkInvariants } from '../../support/invariants/state.ts';
import { flip } from '../../support/storage/bit-rot.ts';
import { batch, entry, seeded } from '../../support/storage/builders.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);
/** The number of random offsets at which each data file is damaged. */
const PLACES = Number(process.env['PLACES'] ?? 4);
const random = seeded(1);
const noise = (length: number): Buffer => Buffer.from(new Uint8Array(length).map(random.uint32));

async function start(t: Test, dataDir: string, options: Partial<AgentOptions> = {}) {
  const agent = await startAgent<Handlers>({
    dataDir,
    name: 'a',
    logger: silentLogger,
    handlers: { echo: (input) => input },
    ...options,
  });
  t.teardown(() => agent.close());
  return agent;
}

const listFiles = (directory: string): string[] =>
  fs
    .readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .filter((name) => name !== 'reserve' && fs.lstatSync(join(directory, name)).isFile())
    .sort();
const hashFiles = (directory: string) =>
  listFiles(directory).map((name) => [name, crc32(fs.readFileSync(join(directory, name)))]);

async function salvage(from: string, directory: string) {
  const { report, save } = await openSalvage(from);
  await save({ directory, random: systemRandom, wallMs: Date.now() });
  return report;
}

/** Overwrites these bytes wherever the database has them. */
function destroy(directory: string, bytes: Uint8Array | string): void {
  for (const name of listFiles(join(directory, 'db'))) {
    const path = join(directory, 'db', name);
    const file = fs.readFileSync(path);
    for (let at = file.indexOf(bytes); at >= 0; at = file.indexOf(bytes))
      file.fill(7, at, at + bytes.length);
    fs.writeFileSync(path, file);
  }
}

/** Loads a stopped directory, checks its invariants, and returns what the tests compare. */
async function inspect(directory: string, ids: readonly string[]) {
  const { storage } = await openStopped(directory);
  const lookup = (key: string) => storage.getState(key);
  try {
    const { state } = await replay(storage, await readUnapplied(storage));
    checkInvariants(state);
    const tasks = ids.map((id) => findTask(state, taskId(id), lookup));
    for (const payload of tasks.flatMap((task) => (task === null ? [] : payloadsOf(task))))
      readPayload(state, payload, lookup);
    const tokens = Array.from(state.access.tokens.values(), ({ name }) => name);
    return {
      tasks: tasks.map((task) => task && encodeTask(readTexts(state, task))),
      tokens,
      isPaused: state.paused.size > 0,
    };
  } finally {
    await storage.close();
  }
}

t.test('one flipped bit costs nothing, and other damage is reported', async (t) => {
  const root = temporary(t);
  const [young, original, copy, saved] = ['young', 'original', 'copy', 'saved'].map((name) =>
    join(root, name),
  ) as [string, string, string, string];
  const ids: string[] = [];
  let revocable: string | undefined;

  // Fill `original` in four runs of an agent, so that it has several tables. The first run uses
  // `young`, whose salvage leaves a Raft log without its beginning. Each run revokes the previous
  // run's token, and adds small and large tasks, of which every second one finishes.
  for (const [round, directory] of [young, original, original, original].entries()) {
    if (round === 1) await salvage(young, original);
    const agent = await start(t, directory);
    const { client } = agent;
    await client.cluster.resume();
    if (revocable !== undefined) await client.tokens.revoke(revocable);
    revocable = (
      await client.tokens.create({ name: round < 3 ? 'revoked' : 'kept', role: 'admin' })
    ).id;
    for (let count = 0; count < 24; count++) {
      const id = `task-${ids.length}`;
      const input = noise(count % 5 === 0 ? 6000 : 60).toString('base64');
      ids.push(id);
      await client.submit({
        id,
        run: { type: 'handler', name: count % 2 ? 'echo' : 'absent', input },
      });
      if (count % 2) await client.waitFor(id);
      // Listing the tasks makes the manager write its state.
      if (count % 8 === 0) await client.listTasks();
    }
    await agent.close();
  }

  /** Makes `copy` an undamaged copy of `original`, and removes the last salvage. */
  const reset = (): void => {
    for (const path of [copy, saved]) fs.rmSync(path, { recursive: true, force: true });
    for (const name of listFiles(original)) fs.cpSync(join(original, name), join(copy, name));
  };
  reset();
  const expected = await inspect(copy, ids);

  const assertSame = ({ tasks, tokens }: typeof expected, message: string): void => {
    assert.deepEqual(tokens, expected.tokens, message);
    assert.deepEqual(tasks, expected.tasks, message);
  };

  const damages: Record<string, (path: string, at: number) => void> = {
    bit: (path, at) => flip(path, at, random.uint32() % 8),
    sector(path, at) {
      const file = fs.readFileSync(path);
      (at % 2 ? noise(512) : Buffer.alloc(512)).copy(file, at - (at % 512));
      fs.writeFileSync(path, file);
    },
    cut: (path, at) => (at === 0 ? fs.rmSync(path) : fs.truncateSync(path, at)),
  };

  // Each file gets each kind of damage at its start, at random offsets, and near its end.
  const seen = { cases: 0, incomplete: 0, revoked: 0, failed: 0 };
  for (const name of listFiles(original).filter((file) => !/^(agent|db\/LO|\.)/.test(file))) {
    const { size } = fs.statSync(join(original, name));
    const places = Array.from(
      // Tables and logs have numbers as names. Other files get an eighth as many offsets.
      { length: name.startsWith('db/0') ? PLACES : PLACES >> 3 },
      () => random.uint32() % size,
    );
    for (const at of [
      0,
      ...places,
      ...(name.startsWith('db/') && size > 99 ? [size - 60, size - 45] : []),
    ])
      for (const [kind, damage] of Object.entries(damages)) {
        const what = `${kind} at ${at} of ${size} in ${name}`;
        reset();
        damage(join(copy, name), at);
        const report = await salvage(copy, saved).catch((error) =>
          assert.fail(`${what}: ${error.stack}`),
        );
        const found = await inspect(saved, ids);

        const message = `${what}: ${JSON.stringify(report)}`;
        assert.ok(report.isComplete || (kind !== 'bit' && report.findings.length > 0), message);
        assert.deepEqual(found.tokens, report.hasRevokedTokens ? [] : expected.tokens, message);
        if (report.isComplete) assertSame(found, message);
        if (kind === 'sector')
          assert.ok(found.tasks.filter(Boolean).length > ids.length / 2, message);
        assert.ok(found.isPaused, message);

        seen.cases++;
        seen.incomplete += Number(!report.isComplete);
        seen.revoked += Number(report.hasRevokedTokens);
        seen.failed += report.losses.length;
      }
  }
  // The cases above must have reached each kind of loss.
  t.ok(seen.incomplete > seen.revoked && seen.revoked > 0 && seen.failed > 0, JSON.stringify(seen));

  reset();
  const log = join(copy, listFiles(copy).find((name) => /^db.*\.log$/.test(name)) as string);
  const file = fs.readFileSync(log);
  const at = file.indexOf('"tokens":[');
  fs.writeFileSync(log, file.fill(0, at, at + 8));
  await salvage(copy, saved);
  assertSame(await inspect(saved, ids), 'a lost write of the state is made again from the log');
});

/**
 * Runs `change` on a stopped directory, and then writes the log's earlier entries again, as if a
 * crash had undone their deletion. Otherwise LevelDB may or may not have dropped those entries.
 */
async function keepLogThrough(directory: string, change: () => Promise<void>): Promise<void> {
  const encodings = { keyEncoding: 'view', valueEncoding: 'view' };
  const db = new Level<Uint8Array, Uint8Array>(join(directory, 'db'), encodings);
  const records = await db.iterator({ gte: logKey(0), lt: LOG_END }).all();
  await db.close();

  await change();

  await db.open();
  await db.batch(records.map(([key, value]) => ({ type: 'put', key, value })));
  await db.close();
}

t.test('tasks that have finished after a recovery stay finished', async (t) => {
  const root = temporary(t);
  const [data, intact, saved] = [join(root, 'data'), join(root, 'intact'), join(root, 'saved')];
  const first = await start(t, data);
  await first.client.run('echo', 1, { id: 'before' });
  await first.close();

  await keepLogThrough(data, async () => {
    const recovery = await Recovery.open(data);
    await recovery.begin(systemRandom, Date.now());
    await recovery.close();
  });

  const { client, close } = await start(t, data);
  await client.tokens.create({ name: 'new', role: 'admin' });
  // A list writes the state, and that write is damaged below.
  await client.listTasks({ state: 'succeeded' });
  await client.run('echo', 2, { id: 'after' });
  await close();
  for (const name of listFiles(data)) fs.cpSync(join(data, name), join(intact, name));

  const log = join(data, listFiles(data).find((name) => /^db.*\.log$/.test(name)) as string);
  const file = fs.readFileSync(log);
  const at = file.indexOf('"tokens":[');
  fs.writeFileSync(log, file.fill(0, at, at + 8));
  t.ok(readRemains(data).entries.has(1), 'the log from before the recovery is still on disk');

  t.match(await salvage(data, saved), { tasks: 0, finished: 2, isComplete: true });
  const ids = ['before', 'after'];
  t.same((await inspect(saved, ids)).tasks, (await inspect(intact, ids)).tasks);
});

t.test('an agent starts after a crash and damage to its last write, with an alert', async (t) => {
  const root = temporary(t);
  const [live, crashed] = [join(root, 'live'), join(root, 'crashed')];
  const tasks = Array.from({ length: 500 }, (_, input) => ({
    id: `task-${input}`,
    run: { type: 'handler', name: 'absent', input } as const,
  }));

  await (await start(t, live)).close();
  // The log entries come from another agent, because a running one may write more after them.
  const { storage } = await openStopped(live);
  const donor = join(root, 'donor');
  const first = await start(t, donor);
  // The donor's entries are appended to `live` below, as its very last write.
  await first.client.submitMany(tasks);
  await first.close();

  const submits = Array.from(readRemains(donor).entries.values(), (read) => read()).filter(
    ({ data }) => Buffer.from(data).includes('absent'),
  );
  const { lastIndex, lastTerm } = storage.recovered;
  const entries = submits.map(({ data }, at) => entry(lastIndex + 1 + at, lastTerm, data));
  await storage.write(batch({ entries }));
  for (const name of listFiles(live)) fs.cpSync(join(live, name), join(crashed, name));
  await storage.close();

  // Each case has the damage, the number of tasks that survive, and the alert's level and text.
  const cases: [(log: string, at: number) => void, number, string, RegExp][] = [
    [(log, at) => flip(log, at, 3), 500, 'warn', /Nothing is lost/],
    [(log, at) => fs.truncateSync(log, at), 0, 'warn', /incomplete.* the same ids/],
    [(log, at) => [3, 4].map((bit) => flip(log, at, bit)), 0, 'bad', /may have been acknowledged/],
  ];
  for (const [index, [damage, pending, level, text]] of cases.entries()) {
    const directory = join(root, String(index));
    fs.cpSync(crashed, directory, { recursive: true });
    const log = join(
      directory,
      listFiles(directory).find((name) => /^db.*\.log$/.test(name)) as string,
    );
    damage(log, fs.statSync(log).size - 1000);

    // The alert outlasts a restart.
    await (await start(t, directory)).close();
    const { client, close } = await start(t, directory);
    const readAlerts = async () =>
      (await client.cluster.getAlerts()).filter(({ code }) => code === 'lastWriteDamaged');
    const countPending = async () => (await client.listTasks({ limit: 1000 })).length;
    t.match(await readAlerts(), [{ subject: 'a', level, text }]);
    t.equal(await countPending(), pending);

    await client.submitMany(tasks);
    t.equal(await countPending(), 500);

    // A warning expires, but a bad alert stays. The second argument says whether the manager is the
    // only voter. Peers would restore a dropped write, so only the corrected bit is reported then.
    const config = { directory, name: 'a' };
    const twoDaysLater = Date.now() + 2 * 86_400_000;
    t.equal(readLastWriteAlert(config, true, twoDaysLater) !== null, level === 'bad');
    t.equal(readLastWriteAlert(config, false, Date.now()) !== null, pending > 0, 'with peers');
    fs.rmSync(join(directory, 'last-write'));
    await waitFor('the end of the alert', async () => (await readAlerts()).length === 0);
    await close();
  }
});

for (const tls of [false, true])
  t.test(`an agent comes back with its tasks and volumes, TLS ${tls}`, async (t) => {
    const terminal = new Terminal(t);
    const at = (name: string): string => join(fs.realpathSync(terminal.home), name);
    const taken = new Set<number>();
    const network = tls
      ? {
          listen: `127.0.0.1:${await freePort(taken, null)}`,
          manager: { tls, listenPeer: `127.0.0.1:${await freePort(taken, null)}` },
        }
      : {};

    const open = (name: string, worker = {}) =>
      start(t, at(name), {
        ...network,
        worker,
        handlers: {
          append(text, { volumes }) {
            const path = join(volumes['notes'] as string, 'file');
            fs.appendFileSync(path, text as string);
            return fs.readFileSync(path, 'utf8');
          },
        },
      });
    const append = (input: string) =>
      ({
        id: input,
        run: { type: 'handler', name: 'append', input },
        volumes: [{ name: 'notes' }],
      }) as const;
    const command = 'quorate recover --data-dir data --salvage-to data-new --yes';

    // Write to a volume, and leave two tasks with large inputs, and a task that depends on one of
    // them.
    const first = await open('data');
    await first.client.submit(append('a'));
    await first.client.waitFor('a');
    for (const id of ['waiting', 'cancelled'])
      await first.client.submit({
        id,
        run: { type: 'handler', name: 'absent', input: noise(30_000).toString('base64') },
      });
    await first.client.cancel('cancelled');
    await first.client.submit({ ...append('dependent'), dependsOn: ['waiting'] });
    await t.rejects(terminal.run(command), /storageLocked/);
    await first.close();

    const second = await open('data');
    const stolen = await second.client.tokens.create({ name: 'stolen', role: 'admin' });
    await second.client.tokens.revoke(stolen.id);
    await second.close();

    // Damage the stored inputs, whose keys begin with `i/`. With TLS, also damage the records of
    // the revocation.
    for (const [key, read] of [...readRemains(at('data')).records].reverse())
      if (key.startsWith('i/')) destroy(at('data'), read().subarray(9000, 9016));
    if (tls) for (const text of ['removeToken', '"tokens":[']) destroy(at('data'), text);

    // The agent refuses the directory. The salvage reads it without changing it.
    await t.rejects(open('data'), { code: 'storageDamaged', message: /recover .* --salvage-to/ });
    const before = hashFiles(at('data'));
    await t.rejects(terminal.run(command.replace('data-new', 'data')), /new or empty directory/);
    const output = await terminal.run(command);
    t.same(hashFiles(at('data')), before);

    t.match(output, /task waiting fails: its input is unreadable/);
    t.match(output, /task cancelled cannot be retried/);
    if (tls) t.match(output, /all tokens are revoked/);

    const { client } = await open('data-new', { volumes: /--volumes (\S+)/.exec(output)?.[1] });
    t.equal((await client.waitFor('waiting')).result?.errors[0]?.code, 'recordLost');
    t.equal((await client.waitFor('dependent')).result?.errors[0]?.code, 'dependencyFailed');
    t.equal((await client.waitFor('cancelled')).state, 'cancelled');
    for (const id of ['waiting', 'cancelled'])
      await t.rejects(client.retry(id), { code: 'retryRejected' });

    // The revoked token has not come back to life.
    const thief = new QuorateClient({
      managers: [readAccess(at('data-new'))?.address as string],
      token: stolen.token,
    });
    await t.rejects(
      thief.tokens.whoAmI().finally(() => thief.close()),
      { code: 'tokenInvalid' },
    );

    // The volume still has the `a` from before the damage.
    await client.submit(append('b'));
    await client.cluster.resume();
    t.equal((await client.waitFor('b')).result?.value, 'ab');
  });
