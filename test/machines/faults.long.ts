/**
 * `quorate cluster apply` meets unfit machines, is killed in each phase, and runs twice at once.
 * Each test continues with the machines that the previous test has left.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { callUnverified } from '../../src/client/fetch-ca.js';
import { QuorateClient } from '../../src/index.js';
import { sleep, systemClock } from '../../src/shared/clock.js';
import { waitFor } from '../e2e/cluster.js';
import t, { type Test } from '../exact-tap.js';
import { containing } from '../pattern.js';
import { type Machine, type Result, runInBed } from './bed.js';
import { type Entry, packBuild, QUORATE, runQuorate, writeClusterFile } from './package.js';

const PATIENCE_MS = 180_000;
const TOKEN = /quorate_(admin|manager|worker)_\w{20}/;
const EXIT_LOCKED = 5;
/** The script waits while a file exists, so that a test can hold a run in the middle of its work. */
const PREPARE = '#!/bin/sh\nwhile [ -e /run/hold ]; do sleep 0.1; done\n';

/** The lines of progress that come just before a machine's unit is started. */
const STARTS_UNIT = /^\w+: (the recovery key|joining|restarting)/;
/** Each of these phases is cut off once, on whichever machine it comes first. */
const OTHER_PHASES = /uploading|settings are valid|creating cluster|^A backup|(?<=: )healthy/;
/** This systemctl keeps the first run from starting its new cluster, until that run has been killed. */
const TRAP = '/usr/local/bin/systemctl';
const TRAP_SCRIPT = `#!/bin/sh
[ "$1" = enable ] || exec /bin/systemctl "$@"
rm $0; flock /run/quorate-cluster.lock false`;

const until = (what: string, look: () => boolean | Promise<boolean>) =>
  waitFor(
    what,
    () => sleep(systemClock, 200).then(look),
    () => '',
    PATIENCE_MS,
  );

await runInBed(async (bed) => {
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
  const entries: Entry[] = [...agents.map((machine) => ({ machine })), worker];
  const change = (settings: object): void => {
    file.settings = { ...file.settings, ...settings };
  };
  let allOutput = '';

  /** Starts the command. `onLine` sees each line of its output. */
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
      allOutput += text;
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

  /**
   * Kills the command in each phase that no earlier run has reached, and runs it again, until a run
   * ends by itself. A phase that starts a unit is cut off when systemd has begun to start that unit.
   */
  async function killInEachPhase(t: Test, ...flags: string[]): Promise<string[]> {
    const phases: string[] = [];
    for (;;) {
      const before = await readProcesses(members);
      let killed: Promise<unknown> | undefined;
      const run = start(flags, entries, (line) => {
        const ownPhase = STARTS_UNIT.exec(line)?.[0];
        const phase = ownPhase ?? OTHER_PHASES.exec(line)?.[0];
        if (killed !== undefined || phase === undefined || phases.includes(phase)) return;
        phases.push(phase);

        const index = members.findIndex(({ name }) => ownPhase?.startsWith(name));
        const hasBegun = async (): Promise<boolean> => {
          if (run.child.exitCode !== null) return true;
          if (phase === 'creating cluster') return (await a1.tryRun(`test -e ${TRAP}`)).code !== 0;
          return index < 0 || (await readProcesses(members))[index] !== before[index];
        };
        killed = until(phase, hasBegun).then(() => run.child.kill('SIGKILL'));
      });

      const result = await run.done;
      await killed;
      await noteClusters();
      if (result.code === null) continue;

      t.match(
        result,
        { code: 0, stderr: '' },
        `the run after ${phases.length} kills completes the work`,
      );
      return phases;
    }
  }

  /** When systemd began to stop the machine's unit, and when the unit had started again, in seconds. */
  async function listRestarts(machine: Machine, since: number): Promise<[number, number][]> {
    const journal = await machine.run(`journalctl _PID=1 -o short-unix --since @${since}`);
    const pairs = /^([\d.]+) .*Stopping quorate-[\s\S]*?^([\d.]+) .*Started quorate-/gm;
    return [...journal.matchAll(pairs)].map(([, from, to]) => [Number(from), Number(to)]);
  }

  /** Returns systemd's invocation id for each machine. The id changes whenever the unit starts. */
  const readProcesses = (machines: readonly Machine[]): Promise<string[]> =>
    Promise.all(
      machines.map((machine) =>
        machine.run('readlink /run/systemd/units/invocation:quorate-* || true'),
      ),
    );
  const hold = (isHeld: boolean) =>
    Promise.all(members.map((machine) => machine.run(`${isHeld ? 'touch' : 'rm'} /run/hold`)));

  await t.test('unfit machines are refused before anything is changed', async (t) => {
    const refuses = async (listed: Entry[], stderr: RegExp): Promise<void> => {
      t.match(await start(['--create'], listed).done, { code: 1, stderr }, stderr.source);
    };
    const withSpare = (entry: Partial<Entry> = {}): Entry[] => [
      ...entries,
      { machine: spare, role: 'worker', ...entry },
    ];

    await spare.run("useradd -m guest; echo 'guest ALL=ALL' > /etc/sudoers.d/guest");
    await refuses(withSpare({ ssh: 'guest@spare' }), /spare .*sudo without a password/);

    // known_hosts has no key for this address.
    await refuses(
      withSpare({ ssh: `root@${spare.address}` }),
      /spare .*Host key verification failed/,
    );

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
    // Only a3 itself knows the name a3, as a name of 127.0.1.1.
    await refuses(entries.with(2, { machine: a3, address: 'a3' }), /hosts on a3 maps a3 to a loop/);

    await a3.run(`ip route add prohibit ${a2.address}`);
    await refuses(entries, /a3 cannot connect to a2 at 10.0.0.2:7101/);
    await a3.run(`ip route delete prohibit ${a2.address}`);
    for (const machine of members) await machine.run('test ! -e /opt/quorate/releases');
  });

  await t.test('of two creations at once, one is refused', async (t) => {
    appendFileSync(home('prepare.sh'), '# second version\n');
    await hold(true);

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
    await Promise.all([...runs.map(({ done }) => done), hold(false)]);
  });

  await t.test('a creation is killed in each phase', async (t) => {
    await a1.run(`echo '${TRAP_SCRIPT}' > ${TRAP}; chmod +x ${TRAP}`);
    const phases = await killInEachPhase(t, '--create');

    for (const phase of ['uploading', 'creating cluster', 'a1: the recovery key', 'w1: joining'])
      t.ok(phases.includes(phase), phase);
    t.equal(clusterIds.size, 1);
    t.ok(readdirSync(home('.config/quorate/recovery-keys')).includes([...clusterIds][0] as string));
  });

  // With TAP_GREP, the tests below can run without those above.
  if (clusterIds.size === 0) await apply('--create');
  await noteClusters();

  const { current, contexts } = JSON.parse(
    readFileSync(home('.config/quorate/contexts.json'), 'utf8'),
  );
  const { managers, token } = contexts[current];
  const client = new QuorateClient({ managers, token, requestTimeout: PATIENCE_MS });

  const listMembers = async () => ({
    voters: (await client.managers.list())
      .map(({ name, role }) => `${name} ${role.replace('leader', 'follower')}`)
      .sort(),
    nodes: (await client.nodes.list()).map(({ id, state }) => `${id} ${state}`),
  });
  const COMPLETE = {
    voters: agents.map(({ name }) => `${name} follower`),
    nodes: members.map(({ name }) => `${name} ready`),
  };

  // Tasks are submitted in the background from now on. A later test checks that none was lost.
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

  await t.test('an upgrade is killed in each phase', async (t) => {
    const since = Math.floor(Date.now() / 1000);
    file.package = packBuild(home('second.tgz'), { files: { 'second.txt': '' } });
    const phases = await killInEachPhase(t);
    t.ok(phases.includes('A backup'));

    const restarts = await Promise.all(members.map((machine) => listRestarts(machine, since)));
    t.same(
      restarts.map(({ length }) => length),
      [1, 1, 1, 1],
      'each machine has restarted once',
    );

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
    t.same(await listMembers(), COMPLETE);
  });

  await t.test('a broken setting of a killed run is restored by the next run', async (t) => {
    const { settings } = file;
    const before = await readProcesses(agents);

    // sshd has this port, which no check of the settings can know.
    change({ listenProxy: '0.0.0.0:22' });
    const run = start();
    await until('the first restart', async () => `${await readProcesses(agents)}` !== `${before}`);
    run.child.kill('SIGKILL');
    await run.done;

    t.match(await apply(), { code: 1, stderr: containing('restored, and it is healthy again') });
    const after = await readProcesses(agents);
    t.equal(after.filter((id) => !before.includes(id)).length, 1, 'no other manager was stopped');
    file.settings = settings;
  });

  await t.test('a frozen run loses its lock, and stops when it wakes up', async (t) => {
    const before = await readProcesses(members);
    appendFileSync(home('prepare.sh'), '# third version\n');
    const { settings } = file;
    change({ slots: 7 });

    await hold(true);
    const frozen = start();
    await until('its prepare script', () => frozen.output.stdout.includes('running the prepare'));
    frozen.child.kill('SIGSTOP');
    await hold(false);
    for (const machine of members) await machine.run('flock /run/quorate-cluster.lock true');

    file.settings = settings;
    t.match(await apply(), { code: 0 });

    frozen.child.kill('SIGCONT');
    t.match(await frozen.done, { code: EXIT_LOCKED, stderr: containing('has stopped') });
    t.same(await readProcesses(members), before);
  });

  await t.test('a run that freezes during an upload does not block the next run', async (t) => {
    const before = await readProcesses(members);
    const second = file.package;
    // The archive is larger than the buffers of SSH, so tar will wait for the rest of it.
    file.package = packBuild(home('third.tgz'), { files: { 'third.txt': '' } });
    await a1.run(`touch /run/hold
      printf '${PREPARE}exec /bin/tar "$@"' > /usr/local/bin/tar; chmod +x /usr/local/bin/tar`);

    const frozen = start();
    await until('its upload', async () => (await a1.tryRun('pgrep -f local/bin/ta[r]')).code === 0);
    frozen.child.kill('SIGSTOP');
    await a1.run('rm /run/hold');
    for (const machine of members) await machine.run('flock /run/quorate-cluster.lock true');

    file.package = second;
    t.match(await apply(), { code: 0 });
    t.match(await a1.tryRun('pgrep -x tar'), { code: 0 }, 'the upload is still waiting');

    frozen.child.kill('SIGCONT');
    t.match(await frozen.done, { code: EXIT_LOCKED, stderr: containing('has stopped') });
    t.same(await readProcesses(members), before);
    await a1.run('rm /usr/local/bin/tar');
  });

  await t.test('no healthy manager is stopped while another is down', async (t) => {
    await a3.kill();
    const before = await readProcesses([a1, a2]);

    change({ backupKeep: 3, backupEvery: '1h', backupTo: '/var/backups/quorate' });
    const result = await apply();
    t.match(result, { code: 1, stderr: /a3 cannot be reached[\s\S]*changes of a1, a2 must wait/ });
    t.notMatch(result.stderr, /recover/);
    t.same(await readProcesses([a1, a2]), before);
  });

  await t.test('a failed manager is repaired first, and a dead worker is skipped', async (t) => {
    await Promise.all([a3.boot(), w1.kill()]);
    await a3.run('systemctl stop quorate-agent');

    const result = await apply();
    t.match(result, { code: 1, stderr: /w1 cannot be reached.* It is skipped/ });
    t.match(result.stdout, /^a3: starting[\s\S]*^a3: healthy[\s\S]*^a[12]: restarting/m);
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
      await killInEachPhase(t);
      t.same(await listMembers(), COMPLETE);
    },
  );

  await t.test(
    'another role or cluster is refused, and an omitted member is reported',
    async (t) => {
      const before = await readProcesses(members);
      const asAgent = [...entries.slice(0, 3), { ...worker, role: 'agent' } as const];
      t.match(await start([], asAgent).done, {
        code: 1,
        stderr: /role of a machine cannot be changed/,
      });

      t.match(await start([], entries.slice(0, 3)).done, {
        code: 0,
        stdout: containing('quorate nodes remove w1'),
      });

      t.match(await start(['--create'], [{ machine: spare }]).done, { code: 0 });
      t.match(await start([], [...entries, { machine: spare }]).done, {
        code: 1,
        stderr: containing('different clusters'),
      });

      t.same(await readProcesses(members), before);
      t.same(await listMembers(), COMPLETE);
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
    await until('its node', async () => /mails-\d+ ready/.test(`${(await listMembers()).nodes}`));

    const result = await apply('--dry-run');
    t.equal(result.code, 0);
    t.notMatch(result.stdout, /not in the file/);
    await client.services.delete('mails');
  });

  await t.test('no acknowledged task was lost, and no token was shown', async (t) => {
    isLoading = false;
    await load;

    const states = new Set<string>();
    for (const id of acknowledged) states.add((await client.waitFor(id)).state);
    t.same([...states], ['succeeded'], `${acknowledged.length} tasks`);

    t.match(await runQuorate(bed, 'login', '--context', current), { code: 0 });
    t.match(await runQuorate(bed, 'verify'), { code: 0 });

    t.notMatch(allOutput, TOKEN);
    for (const machine of members) t.notMatch(await machine.run('journalctl --no-pager'), TOKEN);
    await client.close();
  });

  await t.test(
    'after the loss of most disks, it suggests a recovery and creates nothing',
    async (t) => {
      await Promise.all([a1.wipe(), a2.wipe()]);
      t.match(await apply(), { code: 1, stderr: /empty disks: a1, a2.*quorate recover/ });
      t.match(await apply('--create'), { code: 1, stderr: containing('exists already') });

      await a3.kill();
      t.match(await start(['--create'], entries.slice(0, 3)).done, {
        code: 1,
        stderr: containing('only if every machine answers'),
      });

      await a3.boot();
      await noteClusters();
      t.same([...clusterIds], [current]);
      for (const machine of [a1, a2]) t.equal(await machine.run('ls /opt'), '');
    },
  );
});
