/**
 * Runs the commands in docs/operations/alerts.md verbatim, with the placeholders filled in.
 *
 * `getCommands(heading, placeholders)` returns the commands of one section, each as a list of
 * words. A "place" is the name, directory and address of a manager.
 */
import { rmSync } from 'node:fs';
import type { Child, LocalManager } from '../../../src/cli/lib/processes/children.ts';
import { type CliCall, type CliResult, startCli, TestCluster } from '../../support/e2e/cluster.ts';
import { getCommands } from '../../support/e2e/runbook.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** A wall clock that is eight days ahead, for a whole process. */
const AHEAD = `data:text/javascript,const now = Date.now; Date.now = () => now() + ${8 * 86_400_000};`;

/** Managers that were started by hand, by their names. */
const byHand = new Map<string, CliCall>();

/** Runs the commands in order. A manager keeps running in the background. */
async function runCommands(
  t: Test,
  cluster: TestCluster,
  place: LocalManager,
  commands: readonly string[][],
  more: readonly string[] = [],
): Promise<CliResult[]> {
  const output: CliResult[] = [];
  for (const words of commands) {
    if (words[0] === 'manager') {
      const manager = startCli(t, [
        ...words,
        '--listen-peer',
        `127.0.0.1:${place.peerPort}`,
        '--max-reserve-bytes',
        '0',
        '--tls',
      ]);
      byHand.set(place.name, manager);
      await waitFor(
        'the manager to serve',
        () => manager.stdout().includes('serves'),
        () => manager.stdout() + manager.stderr(),
      );
    } else output.push(await cluster.cli(...words, ...more));
  }
  return output;
}

/** The values of the runbook's placeholders. The address is that of `other`. */
const getPlaceholders = (place: LocalManager, other: LocalManager): Record<string, string> => ({
  DIRECTORY: place.directory,
  NAME: place.name,
  'HOST:PORT': other.address.replace('https://', ''),
});

t.test('a machine is gone; then two are gone', async (t) => {
  const cluster = await TestCluster.start(t, { workers: [] });
  const { local, client } = cluster;
  const [first, second, third] = local.places as [LocalManager, LocalManager, LocalManager];

  /** Kills a manager, whoever has started it, and deletes its disk. */
  const lose = async ({ serverId, name, directory }: LocalManager): Promise<void> => {
    const manager = byHand.get(name);
    manager?.process.kill('SIGKILL');
    await manager?.done;
    const child = local.managers.get(serverId);
    if (child?.alive === true) await local.kill(child);
    rmSync(directory, { recursive: true });
  };

  /** `quorate join` contacts a running manager. The new manager listens at the old address. */
  const replace = async (place: LocalManager, by: LocalManager): Promise<void> => {
    const [join, manager] = getCommands('managerSilent', getPlaceholders(place, by)) as [
      string[],
      string[],
    ];
    const own = manager.map((word, index) =>
      manager[index - 1] === '--listen' ? place.address.replace('https://', '') : word,
    );
    const [joined] = await runCommands(t, cluster, place, [join, own]);
    t.equal(joined?.code, 0, joined?.stderr ?? '');
  };

  const countVoters = async (): Promise<number> =>
    (await client.managers.list()).filter(({ role }) => role === 'leader' || role === 'follower')
      .length;

  await client.submit({ id: 'before', run: { type: 'handler', name: 'digest' } });
  await lose(third);
  await replace(third, first);
  await waitFor('three voters', async () => (await countVoters().catch(() => 0)) === 3);
  t.equal((await client.getTask('before')).state, 'pending');

  // The majority is lost. The section noLeader has three commands: `status`, which exits
  // with 3 if nobody leads, `recover` and `manager`.
  await lose(second);
  await lose(third);
  // A leader alone notices within an election timeout.
  await waitFor(
    'status to say that nobody leads',
    async () =>
      (await runCommands(t, cluster, first, getCommands('noLeader', {}).slice(0, 1)))[0]?.code ===
      3,
  );

  await local.kill(local.managers.get(first.serverId) as Child);
  const [recovered] = await runCommands(
    t,
    cluster,
    first,
    getCommands('noLeader', getPlaceholders(first, first)).slice(1, 2),
    ['--yes'],
  );
  t.equal(recovered?.code, 0, recovered?.stderr ?? '');
  await runCommands(
    t,
    cluster,
    first,
    getCommands('noLeader', getPlaceholders(first, first)).slice(2),
  );
  await waitFor(
    'the survivor to serve',
    async () => (await client.getTask('before').catch(() => null))?.state === 'pending',
  );

  await replace(second, first);
  await waitFor(
    'the second one to be there',
    async () =>
      (await client.managers.getMembership().catch(() => ({ managers: [] }))).managers.length === 2,
  );
});

/** A planted bug: this process reads a random value for one priority in the log. */
const NONDETERMINISTIC = `data:text/javascript,const parse = JSON.parse; JSON.parse = (text, revive) => parse(String(text).replace('"priority":77', '"priority":' + Math.ceil(Math.random() * 50)), revive);`;

t.test('a manager has diverged', async (t) => {
  const cluster = await TestCluster.start(t, {
    workers: [],
    managerArgs: ['--replace-after', '1s'],
  });
  const { local, client } = cluster;
  const [first, , third] = local.places as [LocalManager, LocalManager, LocalManager];
  const [verify, join, command, verifyAgain] = getCommands(
    'stateDiverged',
    getPlaceholders(third, first),
  ) as [string[], string[], string[], string[]];
  const manager = command.map((word, index) =>
    command[index - 1] === '--listen' ? third.address.replace('https://', '') : word,
  );

  const stop = async (call: CliCall | undefined): Promise<void> => {
    call?.process.kill('SIGTERM');
    t.equal((await call?.done)?.code, 0, 'it stops cleanly');
  };
  const untilConsistent = () =>
    waitFor('three equal digests', async () => {
      const { outcome, managers } = await client.cluster.verify();
      return outcome === 'consistent' && managers.length === 3;
    });
  const getMetrics = async (): Promise<string> =>
    (await cluster.fetch(`${third.address}/metrics`)).text();

  // m3 restarts with the bug, which has no effect until a task has the priority 77.
  await local.kill(local.managers.get(3) as Child);
  await client.submit({ id: 'before', run: { type: 'handler', name: 'digest' } });
  const faulty = startCli(
    t,
    [...manager, '--listen-peer', `127.0.0.1:${third.peerPort}`, '--tls'],
    {
      env: { NODE_OPTIONS: `--import ${encodeURI(NONDETERMINISTIC)}` },
    },
  );
  await untilConsistent();

  await client.submit({ id: 'odd', priority: 77, run: { type: 'handler', name: 'digest' } });
  const found = await cluster.cli(...verify);
  t.equal(found.code, 1, found.stderr);
  t.match(found.stdout, /state of m3 differs from that of the majority \(kinds of records: t\)/);
  const diverged = /^quorate_alerts\{code="stateDiverged",subject="m3".* 1$/m;
  await waitFor('the metric', async () => diverged.test(await getMetrics()));

  // A restart without the bug does not repair m3, which refuses to serve.
  await stop(faulty);
  await runCommands(t, cluster, third, [manager]);
  t.match(await getMetrics(), diverged, 'also after a restart');
  t.equal((await cluster.fetch(`${third.address}/readyz`)).status, 503);
  t.equal((await cluster.fetch(`${third.address}/v1/tasks/odd?consistency=stale`)).status, 503);
  t.match((await cluster.cli('status')).stdout, /m3 .* diverged .*alerts.md#statediverged/s);
  const viaDiverged = await startCli(t, ['tasks', 'odd', '--json'], {
    managers: [third.address, first.address],
  }).done;
  t.match(viaDiverged.stdout, /"priority":77/, 'a client goes to another manager');

  // m3 is repaired by joining again.
  await stop(byHand.get(third.name));
  const [joined] = await runCommands(t, cluster, third, [join, manager]);
  t.match(joined?.stdout, /its old data is in/, joined?.stderr ?? '');
  await untilConsistent();
  t.equal((await cluster.cli(...verifyAgain)).code, 0);
  t.notMatch(await getMetrics(), diverged);
  const repaired = await cluster.fetch(`${third.address}/v1/tasks/odd?consistency=stale`);
  t.match(await repaired.json(), { priority: 77 });
});

t.test('a clock is wrong, a task does not run, and a disk needs room', async (t) => {
  const cluster = await TestCluster.start(t, { workers: ['w1'] });
  const { local, client } = cluster;
  const place = local.places.find(({ serverId }) => serverId === 3) as LocalManager;
  await local.kill(local.managers.get(3) as Child);
  const initialCluster = local.places
    .map(({ name, address }) => `${name}=${address.replace('https://', '')}`)
    .join(',');
  startCli(
    t,
    [
      'manager',
      '--name',
      place.name,
      '--data-dir',
      place.directory,
      '--tls',
      '--initial-cluster',
      initialCluster,
      '--listen-peer',
      `127.0.0.1:${place.peerPort}`,
    ],
    {
      env: { NODE_OPTIONS: `--import ${encodeURI(AHEAD)}` },
    },
  );

  const seen = await waitFor('status to name the clock', async () => {
    const { stdout } = await cluster.cli('status');
    return stdout.includes('clock of manager') ? stdout : null;
  });
  // Eight days are 691,200 seconds.
  t.match(seen, new RegExp(`clock of manager ${place.name} is 6912\\d\\d s ahead`));

  await client.submit({ id: 'stuck', run: { type: 'handler', name: 'nobodyHasIt' } });
  const [listed, explained] = await runCommands(
    t,
    cluster,
    place,
    getCommands('queueLate', { ID: 'stuck' }),
  );
  t.match(listed?.stdout, /stuck/);
  t.match(explained?.stdout, /nobodyHasIt/);

  const [purged] = await runCommands(t, cluster, place, getCommands('disksFull', {}));
  t.same([purged?.code, purged?.stdout.trim()], [0, 'no task finished that long ago']);
});
