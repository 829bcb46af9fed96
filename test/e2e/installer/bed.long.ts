/** The machines of the test bed (bed.ts) behave like real ones, and have no power over the host. */
import t from '../../support/exact-tap.ts';
import { runInBed } from './bed.ts';

await runInBed(async (bed) => {
  const [one, two] = await Promise.all([bed.add('one'), bed.add('two')]);
  const ssh = (destination: string, command: string) =>
    bed.run('ssh', ['-o', 'BatchMode=yes', destination, command]);
  /** A shell command that succeeds if it reaches sshd on `two` over the private network. */
  const canConnect = `timeout 2 bash -c ': < /dev/tcp/${two.address}/22'`;

  await t.test('ssh reaches a healthy systemd, as root or with sudo', async (t) => {
    t.match(await ssh(one.ssh, 'hostname; systemctl is-system-running --wait'), {
      stdout: 'one\nrunning\n',
    });

    await two.run("useradd -m deploy; echo 'deploy ALL=NOPASSWD: ALL' > /etc/sudoers.d/deploy");
    t.match(await ssh('deploy@two', 'sudo -n id -u'), { code: 0, stdout: '0\n' });
  });

  await t.test("a machine's root has no privileges on the host", async (t) => {
    for (const script of [
      'test -w /proc/sys/kernel/panic',
      'test -w /sys/fs/cgroup/cgroup.kill',
      'mknod /tmp/disk b 8 0',
      `test -e ${bed.home}`,
    ])
      t.not((await one.tryRun(script)).code, 0, script);
  });

  await t.test('the private network can be closed to the user, or to one machine', async (t) => {
    t.equal((await bed.run('sh', ['-c', canConnect])).code, 0);

    bed.setPrivateNetworkReachable(false);
    t.not((await bed.run('sh', ['-c', canConnect])).code, 0);
    t.equal((await one.tryRun(canConnect)).code, 0);

    two.setConnected('private', false);
    t.not((await one.tryRun(canConnect)).code, 0);

    two.setConnected('private', true);
    bed.setPrivateNetworkReachable(true);
    t.equal((await bed.run('sh', ['-c', canConnect])).code, 0);
  });

  await t.test('files survive a reboot and a kill, but not a wipe', async (t) => {
    await one.run('echo kept > /root/file; touch /run/file');
    await one.reboot();
    t.equal(await one.run('test ! -e /run/file; cat /root/file'), 'kept\n');

    await one.kill();
    await one.boot();
    t.match(await ssh(one.ssh, 'cat file'), { stdout: 'kept\n' });

    await one.wipe();
    t.match(await ssh(one.ssh, 'test ! -e file'), { code: 0 });
  });
});
