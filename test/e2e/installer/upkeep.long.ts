/**
 * What happens to a cluster in its second month: colleagues, library updates, new addresses,
 * reboots and disks that do not mount. Each test continues where the previous test has ended. With
 * BASE_BUILD, the command and the package of that build create the cluster.
 *
 * `runInBed` provides empty machines with real systemd and sshd, and this process plays the user's
 * computer. `machine.run` runs a script as root, and rejects if the script fails.
 */
import { execFileSync } from 'node:child_process';
import { appendFileSync, copyFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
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

const BASE = process.env['BASE_BUILD'] ?? packageRoot();
const until = createWait({ withinMs: 180_000, everyMs: 500, pausesFirst: true });

await runInBed(async (bed) => {
  const add = (name: string) => bed.add(name);
  const [a1, a2, a3, w1] = await Promise.all([add('a1'), add('a2'), add('a3'), add('w1')]);
  const home = (path: string): string => join(bed.home, path);
  const file: Record<string, unknown> = {
    package: packBuild(home('first.tgz'), { root: BASE }),
    settings: { allow: ['exec'], replaceAfter: '2s', drainTimeout: '1s' },
  };
  const entries: Entry[] = [{ machine: w1, role: 'worker' }, { machine: a1 }];

  /** Returns systemd's id for the current start of Quorate's unit, or '' if there is none. */
  const readProcess = async (machine: Machine): Promise<string> =>
    machine.isRunning
      ? (await machine.tryRun("systemctl show 'quorate-*' -p InvocationID --value")).stdout.trim()
      : '';
  const readProcesses = () => Promise.all(entries.map(({ machine }) => readProcess(machine)));
  const read = async (...args: string[]) =>
    JSON.parse((await runQuorate(bed, ...args, '--json')).stdout);
  const isReady = async ({ name }: Machine): Promise<boolean> =>
    (await runQuorate(bed, 'nodes', name, '--json')).stdout.includes('"state":"ready"');

  /** Applies the file. `restarted` lists the machines that had a process before, and have another now. */
  async function apply(...flags: string[]) {
    writeClusterFile(bed, file, entries);
    const before = await readProcesses();
    const result = await applyCluster(bed, ...flags);
    const after = await readProcesses();
    console.log(`${result.stdout}${result.stderr}`.replace(/^/gm, '# '));
    const restarted = entries.filter((_, index) => before[index] && before[index] !== after[index]);
    return { ...result, restarted: restarted.map(({ machine }) => machine.name) };
  }

  writeClusterFile(bed, file, entries);
  const create = ['cluster', 'apply', 'cluster.yaml', '--create'];
  const created = await bed.run(process.execPath, [join(BASE, 'dist/bin/quorate.js'), ...create]);
  if (created.code !== 0) throw new Error(`${created.stdout}${created.stderr}`);

  await t.test('the first machine is not taken for empty while its disk is missing', async (t) => {
    // An empty file system hides the data, as if its disk were not mounted.
    await a1.run('systemctl stop quorate-agent; mount -t tmpfs tmpfs /var/lib/quorate');
    t.match(await apply('--create'), {
      code: 1,
      stderr: /a1 has been a member.*Is the disk mounted\?/,
      restarted: [],
    });
    await a1.run('umount /var/lib/quorate; systemctl start quorate-agent');
    for (const machine of [a1, w1]) await until(machine.name, () => isReady(machine));
  });

  await t.test('the same package restarts nothing, however it is compressed', async (t) => {
    t.match(await apply(), { code: 0, restarted: [] });

    const repack = 'mkdir again; tar -xzf first.tgz -C again; tar -czf again.tgz -C again package';
    execFileSync('sh', ['-ec', repack], { cwd: bed.home });
    t.notSame(readFileSync(home('again.tgz')).length, readFileSync(home('first.tgz')).length);
    // In contrast, a package with one more file counts as another build.
    file['package'] = packBuild(home('other.tgz'), { root: BASE, files: { '.other': '' } });
    t.match(await apply('--dry-run'), { code: 0, stdout: containing('Restart a1 (another build') });

    file['package'] = './again.tgz';
    // Python leaves such files behind when a worker runs Python handlers.
    await w1.run(
      'install -D /dev/null /opt/quorate/current/node_modules/quorate/dist/__pycache__/a.pyc',
    );
    t.match(await apply(), { code: 0, stdout: containing('nothing to change'), restarted: [] });
  });

  await t.test('a machine without libatomic stops an update of Node.js', async (t) => {
    // One more byte makes it another runtime.
    copyFileSync(process.execPath, home('other-node'));
    appendFileSync(home('other-node'), '\0');
    file['node'] = './other-node';
    await w1.run('cd /usr/lib/*-linux-gnu; mkdir hidden; mv libatomic* hidden');

    t.match(await apply(), {
      code: 1,
      stderr: /w1 could not run Node\.js.*install libatomic1/s,
      restarted: [],
    });

    await w1.run('cd /usr/lib/*-linux-gnu; mv hidden/* .');
    delete file['node'];
  });

  await t.test('a colleague logs in with a file that differs, and without a package', async (t) => {
    const before = await readProcesses();
    writeClusterFile(bed, { package: './missing.tgz', settings: { slots: 1 } }, entries);
    mkdirSync(home('colleague'));
    const colleague = (...args: string[]) =>
      bed.run('env', [`HOME=${home('colleague')}`, process.execPath, QUORATE, ...args]);
    const logIn = () => colleague('cluster', 'login', 'cluster.yaml');

    bed.setPrivateNetworkReachable(false);
    t.match(await logIn(), { code: 0, stdout: containing('through SSH'), stderr: '' });
    const tokens = await colleague('tokens');
    t.match(tokens, { code: 0 });

    bed.setPrivateNetworkReachable(true);
    t.match(await logIn(), { code: 0 });
    const countLines = ({ stdout }: { stdout: string }): number => stdout.split('\n').length;
    t.equal(countLines(await colleague('tokens')), countLines(tokens), 'the token is kept');
    t.same(await readProcesses(), before);
  });

  await t.test('needrestart leaves Quorate running after a library update', async (t) => {
    const before = await readProcesses();
    // Replace a library by a copy, as an update would. Debian's needrestart then restarts the
    // services that still use the old file, unless a rule exempts them.
    const update = `library=$(realpath /usr/lib/*/libstdc++.so.6)
      cp $library /tmp/library; mv /tmp/library $library.new; mv $library.new $library`;

    for (const machine of [a1, w1]) {
      await machine.run(update);
      const output = await machine.run('needrestart -l -r a 2>&1');
      t.match(output, /being deferred:[\s\S]*systemctl restart quorate-/);
    }
    t.same(await readProcesses(), before);

    await w1.run('rm /etc/needrestart/conf.d/quorate.conf; needrestart -l -r a');
    t.not(await readProcess(w1), before[0], 'without the rule, needrestart restarts the worker');
    await until('the worker', () => isReady(w1));
  });

  await t.test('the only manager gets a new address, and its worker follows', async (t) => {
    const moveTo = async (address: string): Promise<void> => {
      entries[1] = { machine: a1, address };
      t.match(await apply(), { code: 0, restarted: ['w1', 'a1'] });
      t.match(await read('nodes', 'a1'), { state: 'ready', address });
      t.equal(await isReady(w1), true);
      t.match((await runQuorate(bed, 'managers')).stdout, containing(`${address}:7101`));
    };

    entries[1] = { machine: a1, address: '10.0.0.99' };
    t.match(await apply(), { code: 1, stderr: containing('a1 cannot listen'), restarted: [] });

    await a1.run('ip address add 10.0.0.11/32 dev eth1');
    await moveTo('10.0.0.11');

    // This time the manager loses its address before the file is applied.
    await a1.run('ip address delete 10.0.0.11/32 dev eth1');
    await moveTo(a1.address);
  });

  /** Switches each machine on again when it has shut down, as its firmware would. */
  async function applyWithReboots() {
    const booting = new Map<Machine, Promise<void>>();
    const timer = setInterval(() => {
      for (const { machine } of entries)
        if (!machine.isRunning && !booting.has(machine)) booting.set(machine, machine.boot());
    }, 200);
    const result = await apply().finally(() => clearInterval(timer));
    await Promise.all(booting.values());
    return result;
  }

  /** Writes a prepare script that notes the time of each run, and ends with the command `last`. */
  const writePrepare = (last: string): void => {
    file['prepare'] = './prepare.sh';
    writeFileSync(home('prepare.sh'), `#!/bin/sh\ndate +%s.%N >> /root/prepared\n${last}\n`);
  };
  const listRuns = async (machine: Machine): Promise<number[]> =>
    (await machine.run('cat /root/prepared')).trim().split('\n').map(Number);

  await t.test('a prepare script reboots each machine once, and one at a time', async (t) => {
    entries.push({ machine: a2 }, { machine: a3 });
    writePrepare('reboot');
    t.match(await applyWithReboots(), { code: 0, stderr: '', restarted: ['w1', 'a1'] });

    const started = await w1.run(
      'systemctl show quorate-worker -p ActiveEnterTimestamp --value --timestamp=unix',
    );
    const [ranOnA1 = 0] = await listRuns(a1);
    // systemd prints the time as @SECONDS.
    t.ok(ranOnA1 > Number(started.slice(1)), 'w1 was back before the script ran on a1');

    t.match(await apply(), { code: 0, stdout: containing('nothing to change'), restarted: [] });
    for (const machine of [a1, a2, a3, w1]) t.equal((await listRuns(machine)).length, 1);
  });

  await t.test('no machine is prepared while another has not come back', async (t) => {
    // The shutdown kills this script, and nobody switches the machine on again.
    writePrepare('if [ $(hostname) = w1 ]; then reboot; sleep 600; fi');
    t.match(await apply('--timeout', '5s'), {
      code: 1,
      stderr: containing('w1 has not come back from a reboot'),
    });

    await until('the end of w1', () => !w1.isRunning);
    t.match(await apply(), { code: 1, stderr: containing('The changes of a1, a2, a3 must wait') });
    t.equal((await listRuns(a1)).length, 1);

    await w1.boot();
    t.match(await apply(), { code: 0, stdout: containing('Wait until w1 is back') });
    for (const machine of [a1, a2, a3, w1]) t.equal((await listRuns(machine)).length, 2);
  });

  /** Reboots the machine with an empty /var/lib/quorate. The data waits in /srv/disk. */
  const loseDisk = async (machine: Machine): Promise<void> => {
    await machine.run(`systemctl stop 'quorate-*'; umount /var/lib/quorate || true
      [ -e /srv/disk ] || { mv /var/lib/quorate /srv/disk; mkdir /var/lib/quorate; }`);
    await machine.reboot();
    const readLog = () => machine.run("journalctl -u 'quorate-*' -n 20 --no-pager");
    await until('the complaint', async () => (await readLog()).includes('Is the disk mounted?'));
  };

  await t.test('a machine without its disk is skipped, and returns with the disk', async (t) => {
    t.match(await runQuorate(bed, 'volumes', 'create', 'uploads', 'a3'), { code: 0 });
    const readVolume = async () => (await read('volumes', 'uploads')).state;
    await until('the volume', async () => (await readVolume()) === 'ready');

    await Promise.all([a3, w1].map(loseDisk));
    const result = await apply();
    t.match(result, { code: 1, stderr: /w1 is skipped.*mounted\?[\s\S]*a3 is skipped.*mounted\?/ });
    t.notMatch(result.stdout, /join|volumes delete/);

    for (const machine of [a3, w1]) await machine.run('mount --bind /srv/disk /var/lib/quorate');
    for (const machine of [a3, w1]) await until(machine.name, () => isReady(machine));
    t.match(await apply(), { code: 0, stdout: containing('nothing to change') });
    t.equal(await readVolume(), 'ready');
  });

  await t.test('a disk that /etc/fstab names for the data directory is missed too', async (t) => {
    await w1.run(`echo '/dev/none /var/lib/quorate/worker ext4 noauto' >> /etc/fstab
      mv /var/lib/quorate/worker /srv/disk/aside`);
    t.match(await apply('--dry-run'), { code: 1, stderr: containing('Is the disk mounted?') });
    await w1.run(': > /etc/fstab; mv /srv/disk/aside /var/lib/quorate/worker');
  });

  await t.test('the command in the message replaces a disk that has died', async (t) => {
    await loseDisk(a3);
    const { stderr } = await apply();
    t.match(stderr, /: quorate cluster apply cluster.yaml --replace-disk a3$/m);

    t.match(await apply('--replace-disk', 'a3'), {
      code: 0,
      stdout: /Let a3 join again[\s\S]*The volume uploads is lost/,
    });
    t.match(await apply('--replace-disk', 'a3'), { code: 1, stderr: containing('has its data') });
  });
});
