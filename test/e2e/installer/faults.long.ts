/**
 * `quorate cluster apply` meets unfit machines, is killed in each phase, and runs twice at once.
 * A "run" is one execution of that command. It holds a lock on each machine while it works.
 *
 * The machines have real systemd and sshd, and this process plays the user's computer. The cluster
 * has the agents a1 to a3 and the worker w1, and `spare` is no member. `machine.run` runs a script
 * as root, and rejects if the script fails. To fake a program, a test puts a script with its name
 * into /usr/local/bin, which comes earlier in the PATH.
 *
 * All tests share the machines. The end of the file lists the groups of tests in their order, and
 * each group says in which state it leaves the machines.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { callUnverified } from '../../../src/client/access/fetch-ca.ts';
import { QuorateClient } from '../../../src/index.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { createWait } from '../../support/wait.ts';
import { type Bed, type Machine, type Result, runInBed } from './bed.ts';
import { type Entry, packBuild, QUORATE, runQuorate, writeClusterFile } from './package.ts';

const PATIENCE_MS = 180_000;
const TOKEN = /quorate_(admin|manager|worker)_\w{20}/;
const EXIT_LOCKED = 5;
/** The script waits while a file exists, so that a test can hold a run in the middle of its work. */
const PREPARE = '#!/bin/sh\nwhile [ -e /run/hold ]; do sleep 0.1; done\n';

/** The lines of progress that come just before a machine's unit is started. */
const STARTS_UNIT = /^\w+: (the recovery key|joining|restarting)/;
/** Each of these phases is cut off once, on whichever machine it comes first. */
const OTHER_PHASES = /uploading|settings are valid|creating cluster|^A backup|(?<=: )healthy/;
const FAKE_SYSTEMCTL = '/usr/local/bin/systemctl';
/**
 * Keeps a run from starting its new cluster. At `systemctl enable`, the script deletes itself, which
 * tells the test to kill the run. It then waits until that run's lock is free, and fails.
 */
const FAKE_SYSTEMCTL_SCRIPT = `#!/bin/sh
[ "$1" = enable ] || exec /bin/systemctl "$@"
rm $0; flock /run/quorate-cluster.lock false`;

const until = createWait({ withinMs: PATIENCE_MS, everyMs: 200, pausesFirst: true });

/** When systemd began to stop the machine's unit, and when the unit had started again, in seconds. */
async function listRestarts(machine: Machine, since: number): Promise<[number, number][]> {
  const journal = await machine.run(`journalctl _PID=1 -o short-unix --since @${since}`);
  const pairs = /^([\d.]+) .*Stopping quorate-[\s\S]*?^([\d.]+) .*Started quorate-/gm;
  return [...journal.matchAll(pairs)].map(([, from, to]) => [Number(from), Number(to)]);
}

/** Returns systemd's invocation id for each machine. The id changes whenever the unit starts. */
const readInvocationIds = (machines: readonly Machine[]): Promise<string[]> =>
  Promise.all(
    machines.map((machine) =>
      machine.run('readlink /run/systemd/units/invocation:quorate-* || true'),
    ),
  );

const holdPrepareScripts = (machines: readonly Machine[]) =>
  Promise.all(machines.map((machine) => machine.run('touch /run/hold')));
const releasePrepareScripts = (machines: readonly Machine[]) =>
  Promise.all(machines.map((machine) => machine.run('rm /run/hold')));

/** A machine frees its lock when the run has been silent for a while. `flock` waits for that. */
async function waitForFreeLocks(machines: readonly Machine[]): Promise<void> {
  for (const machine of machines) await machine.run('flock /run/quorate-cluster.lock true');
}

/** Lists the managers and nodes. The leader is listed as a follower, because any manager may lead. */
const listMembers = async (client: QuorateClient) => ({
  voters: (await client.managers.list())
    .map(({ name, role }) => `${name} ${role.replace('leader', 'follower')}`)
    .sort(),
  nodes: (await client.nodes.list()).map(({ id, state }) => `${id} ${state}`),
});
/** What `listMembers` returns when the whole cluster is healthy. */
const COMPLETE = {
  voters: ['a1 follower', 'a2 follower', 'a3 follower'],
  nodes: ['a1 ready', 'a2 ready', 'a3 ready', 'w1 ready'],
};

/** Keeps submitting tasks. The returned function stops that, and gives the acknowledged ids. */
function startLoad(client: QuorateClient): () => Promise<string[]> {
  const acknowledged: string[] = [];
  let isLoading = true;
  const load = (async () => {
    while (isLoading) {
      const { id } = await client.submit({
        run: { type: 'exec', argv: ['sleep', '1'] },
        maxAttempts: 10,
      });
      acknowledged.push(id);
      await client.waitFor(id, { timeout: '2s' }).catch(() => {});
    }
  })();

  return async () => {
    isLoading = false;
    await load;
    return acknowledged;
  };
}

/** Boots the empty machines, and returns them with the functions that start runs. */
async function setUp(bed: Bed) {
  const add = (name: string) => bed.add(name);
  const [a1, a2, a3, w1, spare] = await Promise.all([
    add('a1'),
    add('a2'),
    add('a3'),
    add('w1'),
    add('spare'),
  ]);
  const agents = [a1, a2, a3];
  const members = [...agents, w1];

  const home = (path: string): string => join(bed.home, path);
  writeFileSync(home('prepare.sh'), PREPARE);
  // The worker is behind a jump host, and the shell of a2 prints a greeting before every command.
  appendFileSync(
    home('.ssh/config'),
    `Host inner\n  HostName ${w1.publicAddress}\n  ProxyJump spare\n`,
  );
  await a2.run("echo 'echo Welcome' > /root/.bashrc");

  const file = {
    package: packBuild(home('first.tgz')),
    prepare: './prepare.sh',
    settings: { allow: ['exec'], replaceAfter: '2s' } as object,
  };
  const worker: Entry = { machine: w1, role: 'worker', ssh: 'root@inner' };
  const agentEntries: Entry[] = agents.map((machine) => ({ machine }));
  const entries = [...agentEntries, worker];
  const changeSettings = (settings: object): void => {
    file.settings = { ...file.settings, ...settings };
  };
  /** The output of every run that has ended. */
  const outputs: string[] = [];

  /** Writes cluster.yaml from `file` and `listed`, and starts a run. `onLine` sees its output. */
  function start(flags: string[] = [], listed = entries, onLine = (_line: string): void => {}) {
    writeClusterFile(bed, file, listed);
    const child = spawn(process.execPath, [QUORATE, 'cluster', 'apply', 'cluster.yaml', ...flags], {
      env: bed.env,
      cwd: bed.home,
    });

    const output = { stdout: '', stderr: '' };
    for (const name of ['stdout', 'stderr'] as const)
      createInterface(child[name]).on('line', (line) => {
        output[name] += `${line}\n`;
        onLine(line);
      });
    const done = once(child, 'close').then(([code]): Result => {
      const text = `${output.stdout}${output.stderr}exit code ${code}`;
      outputs.push(text);
      console.log(text.replace(/^/gm, '# '));
      return { code, ...output };
    });
    return { child, output, done };
  }
  const apply = (...flags: string[]): Promise<Result> => start(flags).done;

  const clusterIds = new Set<string>();
  /** Records the cluster that each agent belongs to, so that a second cluster would be noticed. */
  async function noteClusters(): Promise<void> {
    for (const { address } of agents) {
      const result = await callUnverified(`https://${address}:7101`, 'getLeader', {
        timeoutMs: 5000,
      });
      if (result.kind === 'ok') clusterIds.add(result.response.cluster.id);
    }
  }

  return {
    bed,
    a1,
    a2,
    a3,
    w1,
    spare,
    agents,
    members,
    worker,
    agentEntries,
    entries,
    file,
    home,
    changeSettings,
    outputs,
    start,
    apply,
    clusterIds,
    noteClusters,
  };
}
type Setup = Awaited<ReturnType<typeof setUp>>;

/** Creates a client from the login that the creation of the cluster has saved. */
function openLogin({ home }: Setup) {
  const { current, contexts } = JSON.parse(
    readFileSync(home('.config/quorate/contexts.json'), 'utf8'),
  );
  const { managers, token } = contexts[current];
  const client = new QuorateClient({ managers, token, requestTimeout: PATIENCE_MS });
  return { client, managers, clusterId: current };
}
type Login = ReturnType<typeof openLogin>;

/**
 * Kills the command in each phase that no earlier run has reached, and runs it again, until a run
 * ends by itself. A phase that starts a unit is cut off when systemd has begun to start that unit.
 */
async function killInEachPhase(t: Test, setup: Setup, ...flags: string[]): Promise<string[]> {
  const { a1, members, entries, start, noteClusters } = setup;
  const phases: string[] = [];
  for (;;) {
    const before = await readInvocationIds(members);
    let killed: Promise<unknown> | undefined;
    const run = start(flags, entries, (line) => {
      const unitPhase = STARTS_UNIT.exec(line)?.[0];
      const phase = unitPhase ?? OTHER_PHASES.exec(line)?.[0];
      if (killed !== undefined || phase === undefined || phases.includes(phase)) return;
      phases.push(phase);

      // The index is -1 for OTHER_PHASES. Of those, only the creation has something to wait for.
      const index = members.findIndex(({ name }) => unitPhase?.startsWith(name));
      const hasBegun = async (): Promise<boolean> => {
        if (run.child.exitCode !== null) return true;
        if (phase === 'creating cluster')
          return (await a1.tryRun(`test -e ${FAKE_SYSTEMCTL}`)).code !== 0;
        return index < 0 || (await readInvocationIds(members))[index] !== before[index];
      };
      killed = until(phase, hasBegun).then(() => run.child.kill('SIGKILL'));
    });

    const result = await run.done;
    await killed;
    await noteClusters();
    const wasKilled = result.code === null;
    if (wasKilled) continue;

    t.match(
      result,
      { code: 0, stderr: '' },
      `the run after ${phases.length} kills completes the work`,
    );
    return phases;
  }
}

/** Begins with empty machines, and leaves a healthy cluster. */
async function testCreation(setup: Setup): Promise<void> {
  const { a1, a2, a3, spare, members, entries, home, start, clusterIds } = setup;

  await t.test('unfit machines are refused before anything is changed', async (t) => {
    const refuses = async (listed: Entry[], stderr: RegExp): Promise<void> => {
      t.match(await start(['--create'], listed).done, { code: 1, stderr }, stderr.source);
    };
    const withSpare = (entry: Partial<Entry> = {}): Entry[] => [
      ...entries,
      { machine: spare, role: 'worker', ...entry },
    ];

    // This account needs a password for sudo.
    await spare.run("useradd -m guest; echo 'guest ALL=ALL' > /etc/sudoers.d/guest");
    await refuses(withSpare({ ssh: 'guest@spare' }), /spare .*sudo without a password/);

    // known_hosts has no key for this address.
    await refuses(
      withSpare({ ssh: `root@${spare.address}` }),
      /spare .*Host key verification failed/,
    );

    // The spare gets four faults at once: the machine id of a1, only 50 MiB in /opt, a
    // configuration that was made by hand, and a `date` that is an hour ahead.
    await spare.run(`echo ${(await a1.run('cat /etc/machine-id')).trim()} > /tmp/id
      mount --bind /tmp/id /etc/machine-id
      mount -t tmpfs -o size=50M tmpfs /opt
      mkdir /etc/quorate; touch /etc/quorate/worker.yaml
      printf '#!/bin/sh\\nexec /bin/date -d 1hour "$@"' > /usr/local/bin/date; chmod +x /usr/local/bin/date`);
    await refuses(
      withSpare(),
      /MiB free[\s\S]*made by hand[\s\S]*a1 and spare have the same[\s\S]*clock of spare/,
    );
    await spare.run('umount /etc/machine-id /opt; rm -r /etc/quorate /usr/local/bin/date');
    for (const machine of [...members, spare]) t.equal(await machine.run('ls /opt'), '');

    // The ports are probed after the prepare script, which may be what opens them.
    await refuses(withSpare({ address: '10.0.0.99' }), /spare cannot listen on .* 10.0.0.99/);
    // The address `a3` is of no use to the others, because a3 resolves it to 127.0.1.1.
    await refuses(entries.with(2, { machine: a3, address: 'a3' }), /hosts on a3 maps a3 to a loop/);

    await a3.run(`ip route add prohibit ${a2.address}`);
    await refuses(entries, /a3 cannot connect to a2 at 10.0.0.2:7101/);
    await a3.run(`ip route delete prohibit ${a2.address}`);
    for (const machine of members) await machine.run('test ! -e /opt/quorate/releases');
  });

  await t.test('of two creations at once, one is refused', async (t) => {
    // A prepare script runs again only if it has changed. The winner then waits in that script.
    appendFileSync(home('prepare.sh'), '# second version\n');
    await holdPrepareScripts(members);

    const runs = [start(['--create']), start(['--create'])];
    const first = await Promise.race(runs.map(({ done }) => done));
    t.match(first, {
      code: EXIT_LOCKED,
      stdout: '',
      stderr: /another run, by root@.* holds the lock/,
    });

    await until('the other run', () =>
      runs.some(({ output }) => output.stdout.includes('running')),
    );
    for (const { child } of runs) child.kill('SIGKILL');
    await Promise.all([...runs.map(({ done }) => done), releasePrepareScripts(members)]);
  });

  await t.test('a creation is killed in each phase', async (t) => {
    await a1.run(`echo '${FAKE_SYSTEMCTL_SCRIPT}' > ${FAKE_SYSTEMCTL}; chmod +x ${FAKE_SYSTEMCTL}`);
    const phases = await killInEachPhase(t, setup, '--create');

    for (const phase of ['uploading', 'creating cluster', 'a1: the recovery key', 'w1: joining'])
      t.ok(phases.includes(phase), phase);
    t.equal(clusterIds.size, 1);
    t.ok(readdirSync(home('.config/quorate/recovery-keys')).includes([...clusterIds][0] as string));
  });
}

/** Each of these tests begins and ends with a healthy cluster. */
async function testInterruptedRuns(setup: Setup, { client }: Login): Promise<void> {
  const { a1, agents, members, file, home, changeSettings, start, apply } = setup;

  await t.test('an upgrade is killed in each phase', async (t) => {
    const since = Math.floor(Date.now() / 1000);
    file.package = packBuild(home('second.tgz'), { files: { 'second.txt': '' } });
    const phases = await killInEachPhase(t, setup);
    t.ok(phases.includes('A backup'));

    const restarts = await Promise.all(members.map((machine) => listRestarts(machine, since)));
    t.same(
      restarts.map(({ length }) => length),
      [1, 1, 1, 1],
      'each machine has restarted once',
    );

    // If no restarts overlap, the times ascend in the order stop, start, stop, start and so on.
    const times = restarts
      .flat()
      .sort(([a], [b]) => a - b)
      .flat();
    t.same(
      times,
      times.toSorted((a, b) => a - b),
      'and no two machines at the same time',
    );

    for (const machine of members)
      await machine.run('test -e /opt/quorate/current/node_modules/quorate/second.txt');
    t.same(await listMembers(client), COMPLETE);
  });

  await t.test('a broken setting of a killed run is restored by the next run', async (t) => {
    const { settings } = file;
    const before = await readInvocationIds(agents);

    // sshd has this port, which no check of the settings can know.
    changeSettings({ listenProxy: '0.0.0.0:22' });
    const run = start();
    await until(
      'the first restart',
      async () => `${await readInvocationIds(agents)}` !== `${before}`,
    );
    run.child.kill('SIGKILL');
    await run.done;

    t.match(await apply(), { code: 1, stderr: containing('restored, and it is healthy again') });
    const after = await readInvocationIds(agents);
    t.equal(after.filter((id) => !before.includes(id)).length, 1, 'no other manager was stopped');
    file.settings = settings;
  });

  await t.test('a frozen run loses its lock, and stops when it wakes up', async (t) => {
    const before = await readInvocationIds(members);
    // The changed script runs again, and the new setting would restart the machines.
    appendFileSync(home('prepare.sh'), '# third version\n');
    const { settings } = file;
    changeSettings({ slots: 7 });

    await holdPrepareScripts(members);
    const frozen = start();
    await until('its prepare script', () => frozen.output.stdout.includes('running the prepare'));
    frozen.child.kill('SIGSTOP');
    await releasePrepareScripts(members);
    await waitForFreeLocks(members);

    file.settings = settings;
    t.match(await apply(), { code: 0 });

    frozen.child.kill('SIGCONT');
    t.match(await frozen.done, { code: EXIT_LOCKED, stderr: containing('has stopped') });
    t.same(await readInvocationIds(members), before);
  });

  await t.test('a run that freezes during an upload does not block the next run', async (t) => {
    const before = await readInvocationIds(members);
    const second = file.package;
    // The archive is larger than the buffers of SSH, so tar will wait for the rest of it.
    file.package = packBuild(home('third.tgz'), { files: { 'third.txt': '' } });
    // A fake tar waits like the prepare script, so that the run can be frozen during its upload.
    await a1.run(`touch /run/hold
      printf '${PREPARE}exec /bin/tar "$@"' > /usr/local/bin/tar; chmod +x /usr/local/bin/tar`);

    const frozen = start();
    // The brackets keep pgrep from finding the shell that runs it.
    await until('its upload', async () => (await a1.tryRun('pgrep -f local/bin/ta[r]')).code === 0);
    frozen.child.kill('SIGSTOP');
    await a1.run('rm /run/hold');
    await waitForFreeLocks(members);

    file.package = second;
    t.match(await apply(), { code: 0 });
    t.match(await a1.tryRun('pgrep -x tar'), { code: 0 }, 'the upload is still waiting');

    frozen.child.kill('SIGCONT');
    t.match(await frozen.done, { code: EXIT_LOCKED, stderr: containing('has stopped') });
    t.same(await readInvocationIds(members), before);
    await a1.run('rm /usr/local/bin/tar');
  });
}

/** The first test leaves a3 dead, and the second w1. After the third, the cluster is healthy. */
async function testDeadMachines(setup: Setup, { client }: Login): Promise<void> {
  const { a1, a2, a3, w1, agents, changeSettings, apply } = setup;

  await t.test('no healthy manager is stopped while another is down', async (t) => {
    await a3.kill();
    const before = await readInvocationIds([a1, a2]);

    changeSettings({ backupKeep: 3, backupEvery: '1h', backupTo: '/var/backups/quorate' });
    const result = await apply();
    t.match(result, { code: 1, stderr: /a3 cannot be reached[\s\S]*changes of a1, a2 must wait/ });
    t.notMatch(result.stderr, /recover/);
    t.same(await readInvocationIds([a1, a2]), before);
  });

  await t.test('a failed manager is repaired first, and a dead worker is skipped', async (t) => {
    await Promise.all([a3.boot(), w1.kill()]);
    await a3.run('systemctl stop quorate-agent');

    const result = await apply();
    t.match(result, { code: 1, stderr: /w1 cannot be reached.* It is skipped/ });
    t.match(result.stdout, /^a3: starting[\s\S]*^a3: healthy[\s\S]*^a[12]: restarting/m);
    // The previous test's change has arrived: a unit writes its settings to this file at each start.
    for (const machine of agents)
      await machine.run('grep -q backupKeep /run/quorate-cluster.started');
  });

  await t.test('a worker restarts without its join token', async (t) => {
    await w1.boot();
    await w1.run('rm -f /etc/quorate/join-token; systemctl restart quorate-worker');
    t.match(await apply(), { code: 0, stdout: containing('nothing to change') });
  });

  await t.test(
    'the return of the first machine and a worker is killed in each phase',
    async (t) => {
      await Promise.all([a1.wipe(), w1.wipe()]);
      await killInEachPhase(t, setup);
      t.same(await listMembers(client), COMPLETE);
    },
  );
}

/** The file and the cluster disagree about the members. The cluster stays healthy. */
async function testMembership(setup: Setup, { client, managers }: Login): Promise<void> {
  const { spare, members, worker, agentEntries, entries, start, apply } = setup;

  await t.test(
    'another role or cluster is refused, and an omitted member is reported',
    async (t) => {
      const before = await readInvocationIds(members);
      const asAgent = [...agentEntries, { ...worker, role: 'agent' } as const];
      t.match(await start([], asAgent).done, {
        code: 1,
        stderr: /role of a machine cannot be changed/,
      });

      t.match(await start([], agentEntries).done, {
        code: 0,
        stdout: containing('quorate nodes delete w1'),
      });

      // The spare becomes a cluster of its own, and the user is now logged in to that cluster.
      t.match(await start(['--create'], [{ machine: spare }]).done, { code: 0 });
      t.match(await start([], [...entries, { machine: spare }]).done, {
        code: 1,
        stderr: containing('different clusters'),
      });

      t.same(await readInvocationIds(members), before);
      t.same(await listMembers(client), COMPLETE);
    },
  );

  await t.test('a worker that runs as a service is not reported as omitted', async (t) => {
    const env = {
      QUORATE_MANAGERS: managers.join(),
      QUORATE_TOKEN: (await client.tokens.create({ name: 'mails', role: 'worker' })).token,
    };
    const argv = ['/usr/local/bin/quorate', 'worker', '--handlers', '/srv/handlers.mjs'];
    for (const machine of members)
      await machine.run("echo 'export default { ping() {} }' > /srv/handlers.mjs");

    await client.services.upsert('mails', { command: argv, env });
    await until('its node', async () =>
      /mails-\d+ ready/.test(`${(await listMembers(client)).nodes}`),
    );

    const result = await apply('--dry-run');
    t.equal(result.code, 0);
    t.notMatch(result.stdout, /not in the file/);
    await client.services.delete('mails');
  });
}

/** Judges all earlier tests. It stops the load, and closes the client. */
async function testNothingLostOrLeaked(
  setup: Setup,
  { client, clusterId }: Login,
  stopLoad: () => Promise<string[]>,
): Promise<void> {
  const { bed, members, outputs } = setup;

  await t.test('no acknowledged task was lost, and no token was shown', async (t) => {
    const acknowledged = await stopLoad();

    const states = new Set<string>();
    for (const id of acknowledged) states.add((await client.waitFor(id)).state);
    t.same([...states], ['succeeded'], `${acknowledged.length} tasks`);

    t.match(await runQuorate(bed, 'login', '--context', clusterId), { code: 0 });
    t.match(await runQuorate(bed, 'verify'), { code: 0 });

    t.notMatch(outputs.join(''), TOKEN);
    for (const machine of members) t.notMatch(await machine.run('journalctl --no-pager'), TOKEN);
    await client.close();
  });
}

/** Destroys the cluster, so it must come last. */
async function testLostMajority(setup: Setup, { clusterId }: Login): Promise<void> {
  const { a1, a2, a3, agentEntries, start, apply, clusterIds, noteClusters } = setup;

  await t.test(
    'after the loss of most disks, it suggests a recovery and creates nothing',
    async (t) => {
      await Promise.all([a1.wipe(), a2.wipe()]);
      t.match(await apply(), { code: 1, stderr: /empty disks: a1, a2.*quorate recover/ });
      t.match(await apply('--create'), { code: 1, stderr: containing('exists already') });

      await a3.kill();
      t.match(await start(['--create'], agentEntries).done, {
        code: 1,
        stderr: containing('only if every machine answers'),
      });

      await a3.boot();
      await noteClusters();
      t.same([...clusterIds], [clusterId]);
      for (const machine of [a1, a2]) t.equal(await machine.run('ls /opt'), '');
    },
  );
}

await runInBed(async (bed) => {
  const setup = await setUp(bed);
  await testCreation(setup);
  // TAP_GREP may have skipped the tests that create the cluster.
  if (setup.clusterIds.size === 0) await setup.apply('--create');
  await setup.noteClusters();

  const login = openLogin(setup);
  const stopLoad = startLoad(login.client);
  await testInterruptedRuns(setup, login);
  await testDeadMachines(setup, login);
  await testMembership(setup, login);
  await testNothingLostOrLeaked(setup, login, stopLoad);
  await testLostMajority(setup, login);
});
