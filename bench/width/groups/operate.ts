/** Backups, restores, the check of the state, and a new manager. */
import { end, freePorts } from '../../../test/support/processes.ts';
import type { Group } from '../group.ts';
import { echo, type Measure, until, yardstick } from '../rows.ts';

/** The manager changes its files meanwhile, which tar reports. */
const TAR = 'tar c m0 2>/dev/null';

export const operate: Group = async ({ site, scaled }) => {
  const half = scaled(30_000);
  const backUp = (): Promise<string> => site.cli(['backup', '--force', 'cluster.backup']);
  const pack = (): Promise<string> => site.shell(`${TAR} | gzip > m.tgz`);

  await site.fill('echo', half);
  await site.drain('echo', echo);
  const lastId = (await site.fill('nobody', half)).at(-1);
  await backUp();
  await pack();

  function restore(): Promise<string> {
    const name = site.newName('restored');
    const flags = ['--data-dir', name, '--name', 'r', '--out', `${name}.token`, '--yes'];
    return site.cli(['restore', 'cluster.backup', ...flags]);
  }
  const join: Measure = async (time) => {
    const [name, address] = [site.newName('j'), `127.0.0.1:${(await freePorts(1))[0]}`];
    await site.cli(['join', `${site.addresses[0]}`, '--data-dir', name]);

    const manager = site.serve('manager', '--name', name, '--data-dir', name, '--listen', address);
    const lastTask = `http://${address}/v1/tasks/${lastId}?consistency=stale`;
    await time(() => until('the last task', async () => (await fetch(lastTask)).ok));

    await site.client.managers.delete(name);
    await end(manager, 'SIGKILL');
  };

  const packed = yardstick('tar | gzip', pack);
  const unpacked = yardstick('tar xz', () =>
    site.shell('rm -rf copy; mkdir copy; tar xzf m.tgz -C copy; sync copy'),
  );

  return [
    [`a backup of ${half * 2} tasks`, backUp, packed],
    ['backup inspect', () => site.cli(['backup', 'inspect', 'cluster.backup']), unpacked],
    ['restore', restore, unpacked],
    [
      'verify',
      () => site.client.cluster.verify(),
      yardstick('tar | sha256sum', () => site.shell(`${TAR} | sha256sum`)),
    ],
    ['a manager joins', join, packed],
  ];
};
