/**
 * The life of one cluster under `quorate cluster apply`, while tasks are submitted throughout. Each
 * test continues where the previous one has ended. With BASE_BUILD, the cluster begins on that
 * build.
 *
 * `runInBed` provides empty machines with real systemd and sshd, and this process plays the user's
 * computer. `machine.run` runs a script as root, and rejects if the script fails. The first letter
 * of a machine's name is its role: manager, worker, or agent, which is both.
 */
import { spawn, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/index.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { createWait } from '../../support/wait.ts';
import { type Machine, runInBed } from './bed.ts';
import {
  applyCluster,
  type Entry,
  packBuild,
  QUORATE,
  runQuorate,
  writeClusterFile,
} from './package.ts';

const PATIENCE_MS = 120_000;
const until = createWait({ withinMs: PATIENCE_MS });
const BASE = process.env['BASE_BUILD'];

await runInBed(async (bed) => {
  const add = (name: string) => bed.add(name);
  const [m1, a2, a3, a4, m5, w1] = await Promise.all([
    add('m1'),
    add('a2'),
    add('a3'),
    add('a4'),
    add('m5'),
    add('w1'),
  ]);

  const home = (...path: string[]): string => join(bed.home, ...path);
  await w1.run("useradd -m deploy; echo 'deploy ALL=NOPASSWD: ALL' > /etc/sudoers.d/deploy");
  writeFileSync(home('prepare.sh'), '#!/bin/sh\necho ran >> /root/prepared\n');
  const file = {
    package: packBuild(home('first.tgz'), BASE === undefined ? {} : { root: BASE }),
    prepare: './prepare.sh',
    settings: {
      allow: ['exec'],
      replaceAfter: '2s',
      backupEvery: '1h',
      backupTo: '/var/backups/quorate',
    } as object,
  };
  /** The machines in cluster.yaml. The tests add to this list, and w1 will be at index 1. */
  const entries: Entry[] = [{ machine: m1, role: 'manager' }];
  const all = (): Machine[] => entries.map(({ machine }) => machine);

  /** Applies the file. `restarted` lists the machines that had a process before, and have another now. */
  async function apply(...flags: string[]) {
    writeClusterFile(bed, file, entries);
    // systemd gives a unit a new invocation id at each start.
    const read = () =>
      Promise.all(
        all().map((machine) => machine.run("systemctl show 'quorate-*' -p InvocationID --value")),
      );

    const before = await read();
    const result = await applyCluster(bed, ...flags);
    const after = await read();
    console.log(`${result.stdout}${result.stderr}`.replace(/^/gm, '# '));

    const restarted = all().filter(
      (_, index) => before[index]?.trim() && before[index] !== after[index],
    );
    return { ...result, restarted: restarted.map(({ name }) => name) };
  }

  const listRestarts = (stdout: string): string[] =>
    [...stdout.matchAll(/^(\w+): restarting/gm)].map(([, name]) => name as string);

  await t.test('only --create creates a cluster, and a dry run changes nothing', async (t) => {
    t.match(await apply(), { code: 1, stderr: containing('run the command with --create') });
    t.match(await apply('--create', '--dry-run'), {
      code: 0,
      stdout: containing('Create a new cluster on m1'),
    });
    t.equal(await m1.run('ls /opt; cat /root/prepared 2>/dev/null || true'), '');

    t.match(await apply('--create'), { code: 0, stderr: '' });
    t.match(await runQuorate(bed, 'status'), { code: 0 });
    t.match(await apply('--create'), { code: 1, stderr: containing('exists already') });
  });

  const { current: clusterId, contexts } = JSON.parse(
    readFileSync(home('.config/quorate/contexts.json'), 'utf8'),
  );
  const client = new QuorateClient({
    managers: [m1, a2, a3].map(({ address }) => `https://${address}:7101`),
    token: contexts[clusterId].token,
    requestTimeout: PATIENCE_MS,
  });

  const listVoters = async () =>
    (await client.managers.list())
      .filter(({ role }) => ['leader', 'follower'].includes(role))
      .map(({ name }) => name)
      .sort();
  const listNodes = async () =>
    (await client.nodes.list()).filter(({ state }) => state === 'ready').map(({ id }) => id);

  // Tasks are submitted in the background from now on. A later test checks that none was lost.
  const acknowledged: string[] = [];
  let isLoading = true;
  const load = (async () => {
    // The next task is submitted when this one has ended, or a second later if no worker runs it.
    while (isLoading) {
      const { id } = await client.submit({ run: { type: 'exec', argv: ['sleep', '0.5'] } });
      acknowledged.push(id);
      await client.waitFor(id, { timeout: '1s' }).catch(() => {});
    }
  })();

  await t.test(
    'the recovery key is only on this computer, and the manager can write backups',
    async (t) => {
      const key = readFileSync(home('.config/quorate/recovery-keys', clusterId), 'utf8').trim();
      t.match(key, /^quorate-recovery-/);
      t.match(await m1.tryRun(`grep -rlF ${key} /etc /var /root /run /tmp`), { stdout: '' });
      await until('a backup', async () =>
        (await m1.run('ls /var/backups/quorate')).includes('.backup\n'),
      );
    },
  );

  await t.test('a second run changes nothing', async (t) => {
    const tokens = await client.tokens.list();
    t.match(await apply(), { code: 0, stdout: containing('nothing to change'), restarted: [] });
    t.same(await client.tokens.list(), tokens);
    t.equal(await m1.run('cat /root/prepared'), 'ran\n');
  });

  await t.test('a worker is added through sudo, and no token reaches its log', async (t) => {
    entries.push({ machine: w1, role: 'worker', ssh: 'deploy@w1' });
    t.match(await apply(), { code: 0, restarted: [] });
    t.same(await listNodes(), ['w1']);

    const log = await w1.run('journalctl --no-pager');
    // sudo logs each command line, so a token in an argument would show here.
    t.match(log, containing('COMMAND='));
    t.notMatch(log, /quorate_(worker|admin)_/);
  });

  await t.test('the restart of the only manager is announced as an outage', async (t) => {
    file.settings = { ...file.settings, backupKeep: 5 };
    t.match(await apply(), { code: 0, stdout: containing('This is an outage'), restarted: ['m1'] });
  });

  await t.test('the cluster grows to three and to five managers without a restart', async (t) => {
    entries.push({ machine: a2 }, { machine: a3 });
    t.match(await apply(), { code: 0, restarted: [] });
    t.same(await listVoters(), ['a2', 'a3', 'm1']);

    entries.push({ machine: a4 }, { machine: m5, role: 'manager' });
    t.match(await apply(), { code: 0, restarted: [] });
    t.same(await listVoters(), ['a2', 'a3', 'a4', 'm1', 'm5']);
  });

  await t.test(
    'the first machine, an agent and a worker are wiped, and get their names back',
    async (t) => {
      await client.volumes.create('uploads', 'w1');
      await until(
        'the volume',
        async () => (await client.volumes.get('uploads')).state === 'ready',
      );

      await Promise.all([m1.wipe(), a4.wipe(), w1.wipe()]);
      // The wipe has removed the account `deploy`, so w1 is reached as root from now on.
      entries[1] = { machine: w1, role: 'worker' };
      t.match(await apply('--create'), { code: 1, stderr: containing('exists already') });

      t.match(await apply(), {
        code: 0,
        stdout: containing('The volume uploads is lost'),
        restarted: [],
      });
      t.same(await listVoters(), ['a2', 'a3', 'a4', 'm1', 'm5']);
      t.same(await listNodes(), ['a2', 'a3', 'a4', 'w1']);
    },
  );

  await t.test('a setting restarts only the machines that have it, after a warning', async (t) => {
    const constraints = [{ label: 'disk', operator: 'in', values: ['ssd'] }] as const;
    entries[1] = {
      machine: w1,
      role: 'worker',
      settings: { label: { disk: 'ssd' }, drainTimeout: '1s' },
    };
    t.match(await apply(), { code: 0, restarted: ['w1'] });

    const { id } = await client.submit({
      run: { type: 'exec', argv: ['sleep', '600'] },
      constraints,
    });
    await until('the long task', async () => (await client.getTask(id)).state === 'running');

    entries[1] = { machine: w1, role: 'worker', settings: { slots: 3 } };
    t.match(await apply('--dry-run'), {
      code: 0,
      stdout: new RegExp(`will be interrupted.*${id}`),
      restarted: [],
    });

    t.match(await apply(), { code: 0, restarted: ['w1'] });
    t.equal((await client.nodes.get('w1')).capacity.slots, 3);
    await client.cancel(id);
  });

  await t.test(
    'a broken setting is refused, or restored after one machine has failed',
    async (t) => {
      const { settings } = file;
      file.settings = { ...settings, lease: 'soon' };
      t.match(await apply(), { code: 1, stderr: containing('lease'), restarted: [] });

      // The check cannot know that sshd has this port.
      file.settings = { ...settings, listenProxy: '0.0.0.0:22' };
      const result = await apply();
      t.match(result, { code: 1, stderr: containing('were restored, and it is healthy again') });
      t.equal(result.restarted.length, 1);

      file.settings = settings;
      t.match(await apply(), { code: 0, stdout: containing('nothing to change') });
    },
  );

  await t.test(
    'an upgrade saves a backup, takes the leader last, and waits for services',
    async (t) => {
      await client.services.upsert('everywhere', {
        command: ['sleep', '3600'],
        mode: 'global',
        update: { minHealthyTime: 0 },
      });
      await client.services.waitFor('everywhere');
      const leader = (await client.managers.list()).find(({ role }) => role === 'leader')?.name;

      file.package = packBuild(home('second.tgz'), { files: { 'second.txt': '' } });
      const result = await apply();
      t.match(result, { code: 0, restarted: all().map(({ name }) => name) });
      t.same(listRestarts(result.stdout).slice(-2), [leader, 'w1']);
      // The three agents and the worker each have an instance.
      t.equal((await client.services.get('everywhere')).counts.healthy, 4);
      for (const machine of all())
        await machine.run('test -e /opt/quorate/current/node_modules/quorate/second.txt');

      const [backup = ''] = readdirSync(home('.local/state/quorate/backups'));
      t.match(
        await runQuorate(bed, 'backup', 'inspect', home('.local/state/quorate/backups', backup)),
        { code: 0 },
      );
      if (BASE !== undefined)
        t.match(result.stdout, containing('The upgrade will finish by itself'));
      await client.services.delete('everywhere');
    },
  );

  await t.test('a release that cannot read the data is refused before any change', async (t) => {
    await client.cluster.finishUpgrade();
    const second = file.package;
    file.package = packBuild(home('old.tgz'), { version: '0.10.0' });
    t.match(await apply(), { code: 2, stdout: '', stderr: containing('installs only release') });
    file.package = second;
  });

  await t.test(
    'the cluster returns by itself after a reboot, and is started after a stop',
    async (t) => {
      await Promise.all(all().map((machine) => machine.reboot()));
      for (const machine of all())
        await until(`${machine.name} to serve`, async () =>
          /^(serves|registered)/.test(
            await machine.run("systemctl show 'quorate-*' -p StatusText --value"),
          ),
        );
      await until('all nodes', async () => (await listNodes()).length === 4);
      t.match(await apply(), { code: 0, restarted: [] });

      await Promise.all(all().map((machine) => machine.run("systemctl stop 'quorate-*'")));
      t.match(await apply(), { code: 0, stdout: containing('Start the members that are down') });
      t.same(await listNodes(), ['a2', 'a3', 'a4', 'w1']);
    },
  );

  await t.test('an agent whose data is deleted does not create a second cluster', async (t) => {
    await a3.run('systemctl stop quorate-agent; rm -r /var/lib/quorate/agent');
    await a3.tryRun('systemctl start quorate-agent');

    await until(
      'the refusal',
      async () => (await a3.tryRun('systemctl is-failed quorate-agent')).code === 0,
    );
    t.match(await a3.run('journalctl -u quorate-agent'), containing('is the disk mounted?'));

    t.match(await apply(), { code: 0, stdout: containing('Let a3 join again') });
  });

  const skip =
    spawnSync('prometheus', ['--version']).error && 'NOT CHECKED: prometheus is not installed';
  await t.test('Prometheus scrapes every process', { skip: skip ?? false }, async (t) => {
    t.match(await runQuorate(bed, 'prometheus', 'monitoring'), { code: 0 });
    const prometheus = spawn('prometheus', ['--config.file=monitoring/prometheus.yml'], {
      cwd: bed.home,
      stdio: 'ignore',
    });
    t.teardown(() => prometheus.kill());

    const countTargets = async (): Promise<number> => {
      const response = await fetch('http://127.0.0.1:9090/api/v1/query?query=up==1').catch(
        () => null,
      );
      return response?.ok
        ? ((await response.json()) as { data: { result: [] } }).data.result.length
        : 0;
    };
    await until('five managers and four workers', async () => (await countTargets()) === 9);
    t.pass();
  });

  await t.test('no acknowledged task was lost, and there was only ever one cluster', async (t) => {
    isLoading = false;
    await load;

    const states = new Set<string>();
    for (const id of acknowledged) states.add((await client.waitFor(id)).state);
    t.same([...states], ['succeeded'], `${acknowledged.length} tasks`);
    for (const { machine } of entries.filter(({ role }) => role !== 'worker'))
      t.equal((await client.cluster.getAt(`https://${machine.address}:7101`)).clusterId, clusterId);
    await client.close();
  });

  await t.test(
    'a colleague needs only the file and SSH, and is logged in through a tunnel',
    async (t) => {
      bed.setPrivateNetworkReachable(false);
      const colleague = (...args: string[]) =>
        bed.run('env', [`HOME=${home('colleague')}`, process.execPath, QUORATE, ...args]);
      t.match(await colleague('cluster', 'apply', 'cluster.yaml'), {
        code: 0,
        stdout: /through SSH.*nothing to change/s,
      });
      t.match(await colleague('run', '--', 'echo', 'hello'), { code: 0, stdout: 'hello\n' });
    },
  );
});
