/**
 * `quorate cluster install`, as cloud-init or Ansible would run it on each machine.
 *
 * `runInBed` provides empty machines with real systemd and sshd, and this process plays the user's
 * computer. `machine.run` runs a script as root, and rejects if the script fails. Each test
 * continues where the previous test has ended.
 */
import { join } from 'node:path';
import { openRelease } from '../../../src/installer/release.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { type Machine, runInBed } from './bed.ts';
import { applyCluster, packBuild, runQuorate, writeClusterFile } from './package.ts';

await runInBed(async (bed) => {
  const [a1, m2, w3] = await Promise.all([bed.add('a1'), bed.add('m2'), bed.add('w3')]);
  const path = packBuild(join(bed.home, 'quorate.tgz'));
  process.env['XDG_CACHE_HOME'] = join(bed.home, '.cache');
  // This archive is the package with its dependencies, as npm would install it.
  const installed = await (await openRelease({ package: { path }, node: {} })).pack();

  /** Pipes a local file into a command on the machine. */
  const copy = (from: string, { ssh }: Machine, command: string) =>
    bed.run('sh', ['-c', `ssh ${ssh} '${command}' < ${from}`]);
  /** Writes cluster.yaml with these top-level fields, and copies it to `machines`. */
  const configure = async (top: object, machines: readonly Machine[]): Promise<void> => {
    writeClusterFile(bed, { package: './quorate.tgz', node: './node', ...top }, [
      { machine: a1 },
      { machine: m2, role: 'manager' },
      { machine: w3, role: 'worker' },
    ]);
    for (const machine of machines) await copy('cluster.yaml', machine, 'cat > cluster.yaml');
  };

  await configure({}, [a1, m2, w3]);
  await bed.run('ln', ['-s', process.execPath, 'node']);
  for (const machine of [a1, m2, w3]) {
    await copy(process.execPath, machine, 'cat > node; chmod +x node');
    await copy(path, machine, 'cat > quorate.tgz');
    await copy(installed, machine, 'tar -xz');
  }

  const install = (machine: Machine, flags = '') =>
    machine.tryRun(
      `cd /root; ./node node_modules/quorate/dist/bin/quorate.js cluster install cluster.yaml ${machine.name} ${flags}`,
    );
  const CREATE = '--create --out admin-token --recovery-key-file recovery-key';

  await t.test(
    'the first machine creates a cluster, and a second call changes nothing',
    async (t) => {
      t.match(await install(a1), { code: 1, stderr: containing('give --create') });
      t.match(await install(a1, CREATE), { code: 0, stderr: '' });
      t.match(
        await a1.run('cat /root/admin-token /root/recovery-key'),
        /^quorate_admin_\w+\nquorate-recovery-/,
      );
      t.match(await install(a1, CREATE), { code: 0, stdout: 'a1: there is nothing to restart\n' });
    },
  );

  await t.test('the other machines join, and cannot create a second cluster', async (t) => {
    t.match(await install(m2, CREATE), { code: 1, stderr: containing('A cluster exists already') });

    for (const [machine, role] of [
      [m2, 'manager'],
      [w3, 'worker'],
    ] as const) {
      const token = await a1.run(
        `HOME=/root /usr/local/bin/quorate tokens create ${role} --role ${role} --ttl 10m`,
      );
      await machine.run(`echo ${token.trim()} > /root/join-token`);
      t.match(await install(machine, '--token-file join-token'), { code: 0, stderr: '' });
    }
  });

  await t.test('a setting with which the process does not start is undone', async (t) => {
    // sshd already has this port.
    await configure({ settings: { listenProxy: '0.0.0.0:22' } }, [m2]);
    t.match(await install(m2), { code: 1, stderr: containing('it is healthy again') });
  });

  await t.test('a machine without its data disk does not join again', async (t) => {
    // An empty file system hides the data, as if its disk were not mounted.
    await m2.run('systemctl stop quorate-manager; mount -t tmpfs tmpfs /var/lib/quorate');
    t.match(await install(m2, '--token-file join-token'), {
      code: 1,
      stderr: /Is the disk mounted\?.*m2 --token-file join-token --replace-disk$/m,
    });

    await m2.run('umount /var/lib/quorate');
    await configure({}, [m2]);
    t.match(await install(m2), { code: 0 });
  });

  await t.test('a prepare script that has rebooted the machine is not repeated', async (t) => {
    await configure({ prepare: './prepare.sh' }, [w3]);
    // The script only schedules a reboot, which stays pending until the test reboots the machine.
    // Until then every installation fails, so a real script should end with `reboot`.
    await w3.run("printf '#!/bin/sh\\necho ran >> /root/ran; shutdown -r +60' > /root/prepare.sh");
    for (const time of ['first', 'second'])
      t.match(await install(w3), { code: 1, stderr: containing('is rebooting w3') }, time);

    await w3.reboot();
    t.match(await install(w3), { code: 0 });
    t.equal(await w3.run('cat /root/ran'), 'ran\n');
  });

  await t.test('cluster apply takes over, and finds nothing to change', async (t) => {
    await configure({}, []);
    t.match(await applyCluster(bed), { code: 0, stdout: containing('There is nothing to change') });
  });

  await t.test(
    'after the uninstall commands of the guide, the machine can join anew',
    async (t) => {
      await w3.run(`systemctl disable --now quorate-worker
rm -rf /usr/local/bin/quorate /opt/quorate/ /etc/quorate/ /var/lib/quorate/ /etc/systemd/system/quorate-* /etc/needrestart/conf.d/quorate.conf`);
      t.match(await applyCluster(bed), { code: 0, stdout: containing('w3: healthy') });
    },
  );

  await t.test('a cluster that has lost all managers is restored by hand', async (t) => {
    t.match(await runQuorate(bed, 'run', '--id', 'before', '--', 'true'), { code: 0 });
    t.match(await runQuorate(bed, 'backup', 'cluster.backup'), { code: 0 });
    const key = await a1.run('cat /root/recovery-key');

    await Promise.all([a1.wipe(), m2.wipe()]);
    t.match(await applyCluster(bed), { code: 1, stderr: containing('restore a backup') });

    // Install a new cluster on a1 alone, and replace its data with the backup.
    writeClusterFile(bed, { package: './quorate.tgz', node: './node' }, [{ machine: a1 }]);
    t.match(await applyCluster(bed, '--create'), { code: 0 });
    await copy('cluster.backup', a1, 'cat > cluster.backup');
    await a1.run(`cd /root; PATH=/usr/local/bin:$PATH; echo ${key.trim()} > recovery-key
systemctl stop quorate-agent
quorate restore cluster.backup --take-over --replace --data-dir /var/lib/quorate/agent --name a1 --recovery-key-file recovery-key
systemctl start quorate-agent`);

    await configure({ settings: { replaceAfter: '2s' } }, []);
    t.match(await applyCluster(bed), { code: 0, stderr: '' });
    t.match(await runQuorate(bed, 'tasks', 'before'), { code: 0, stdout: containing('succeeded') });
    t.match(await runQuorate(bed, 'nodes'), { stdout: /a1 +ready.*w3 +ready/s });
  });
});
