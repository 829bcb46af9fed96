/** Three managers and any workers, each of which can change its release. All begin with the old one. */
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { quorate } from '../../chaos/upgrade.ts';
import type { Test } from '../../support/exact-tap.ts';
import { LocalCluster, type LocalClusterOptions } from '../../support/local-cluster.ts';
import { waitFor } from '../../support/wait.ts';
import { Machine, type Release } from './machine.ts';

export const MANAGERS = [1, 2, 3];

export type MixedCluster = Awaited<ReturnType<typeof startMixedCluster>>;

export async function startMixedCluster(
  t: Test,
  folder: string,
  options: Pick<LocalClusterOptions, 'plainText'> = {},
) {
  const machines = new Map<string, Machine>();
  const getMachine = (name: string): Machine => {
    if (!machines.has(name)) machines.set(name, new Machine(folder, `machine of ${name}`));
    return machines.get(name) as Machine;
  };
  const cluster = await LocalCluster.start({
    ...options,
    managers: MANAGERS.length,
    workers: [],
    directory: folder,
    mainOf: (name) => getMachine(name).main,
    onLog(name, line) {
      // Half of the sagas fail on purpose.
      if (!line.includes('a handler failed')) t.comment(`${name}: ${line}`);
    },
  });
  t.teardown(async () => void (await cluster.close()));

  const run = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await quorate(getMachine('manager 1'), cluster, args);
    if (code !== 0) throw new Error(`quorate ${args.join(' ')} has failed: ${stdout}${stderr}`);
    return stdout;
  };
  const stop = async (child: Child | undefined): Promise<void> => {
    if (child) t.ok((await cluster.stopOne(child)).clean, `${child.name} stops cleanly`);
  };
  /** The release of each worker, by its node. */
  const workers = new Map<string, Release>();

  return {
    cluster,
    workers,
    run,
    async verify(what: string): Promise<void> {
      const { outcome } = await waitFor('the digests of all managers', async () => {
        cluster.assertNobodyDied();
        const verification = await cluster.client.cluster.verify();
        return verification.outcome !== 'incomplete' && verification;
      });
      t.equal(
        outcome,
        'consistent',
        `at ${process.uptime().toFixed()} s the managers agree: ${what}`,
      );
    },
    async lead(id: number): Promise<void> {
      await waitFor(`m${id} to lead`, async () => {
        if ((await cluster.leader()) === id) return true;
        await cluster.client.managers.transferLeadership(`m${id}`).catch(() => {});
        return false;
      });
    },
    async changeManager(id: number, release: Release): Promise<void> {
      await run('managers', 'ok-to-stop', `m${id}`, '--wait', '5m');
      getMachine(`manager ${id}`).install(release);
      await stop(cluster.managers.get(id));
      await cluster.startManager(id).ready;
    },
    async changeWorker(node: string, release: Release): Promise<void> {
      const machine = getMachine(`worker ${node}`);
      machine.install(release);
      await stop(cluster.workers.get(node));
      const handlers = join(machine.folder, 'all-handlers.ts');
      const flags = ['--handlers', handlers, '--slots', '20', '--drain-timeout', '1s'];
      const programs = ['--allow', 'exec', '--exec-user', `${process.getuid?.()}`];
      await cluster.startWorker(node, [...flags, ...programs]).ready;
      workers.set(node, release);
    },
  };
}
