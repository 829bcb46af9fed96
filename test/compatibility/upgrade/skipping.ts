/** A user who stops everything may skip releases. Here OLDEST_BUILD goes straight to this build. */
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { buildIn } from '../../chaos/upgrade.ts';
import { CLI } from '../../support/command.ts';
import { cli, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';
import {
  checkMachineStory,
  playMachineStory,
  writeHandlers,
} from '../data-formats/machine-story.ts';
import { NODES, startMachines } from '../data-formats/machines.ts';
import { getBuild, toMain } from './machine.ts';

t.setTimeout(0);

const OLDEST = getBuild('OLDEST_BUILD');
const RELEASE = buildIn('oldest', OLDEST).release;
const MANAGERS = [1, 2, 3];

t.test('an agent', { timeout: 0 }, async (t) => {
  const folder = temporary(t);
  const old = await startMachines(t, { build: OLDEST, folder, env: { RELEASE } });
  await playMachineStory(old.client, NODES);
  await old.stop('SIGKILL');

  const { client, stop } = await startMachines(t, { build: packageRoot(), folder });
  await checkMachineStory(t, client, { nodes: NODES, release: RELEASE });
  await stop('SIGINT');
});

async function expectAgreement(t: Test, { client }: LocalCluster): Promise<void> {
  const { outcome } = await waitFor('the digests of all managers', async () => {
    const verification = await client.cluster.verify();
    return verification.outcome !== 'incomplete' && verification;
  });
  t.equal(outcome, 'consistent');
}

t.test('three managers', { timeout: 0 }, async (t) => {
  const directory = temporary(t);
  let main = toMain(OLDEST);
  const log: string[] = [];
  const cluster = await LocalCluster.start({
    managers: MANAGERS.length,
    workers: ['w1'],
    workerArgs: [
      ...['--handlers', writeHandlers(directory), '--allow', 'exec'],
      ...['--exec-user', `${process.getuid?.()}`],
    ],
    directory,
    env: { RELEASE },
    mainOf: () => main,
    onLog: (name, line) => log.push(`${name}: ${line}`),
  });
  t.teardown(async () => void (await cluster.close()));
  const { client } = cluster;
  await playMachineStory(client, ['w1']);

  const killAll = () =>
    Promise.all(
      [...cluster.workers.values(), ...cluster.managers.values()].map((child) =>
        cluster.kill(child),
      ),
    );
  await killAll();

  // The administrator has forgotten to upgrade one manager and one worker.
  main = CLI;
  await Promise.all([1, 2].map((id) => cluster.startManager(id).ready));
  const forgotten = cluster.startManager(3, toMain(OLDEST));
  forgotten.ready.catch(() => {});
  const isRefused = () => log.some((line) => /^manager 3.*#skip-releases/.test(line));
  await waitFor('the refusal of the old manager', isRefused, () => log.join('\n'));
  await cluster.kill(cluster.managers.get(3) as Child);

  const args = ['worker', '--node', 'w2', ...cluster.tlsArgs('worker')];
  const worker = await cli(t, args, { main: toMain(OLDEST), managers: cluster.addresses });
  t.match(worker.stderr, /older than Quorate 0\.15\.0.*#skip-releases/s);

  await Promise.all([cluster.startManager(3).ready, cluster.startWorker('w1').ready]);
  await checkMachineStory(t, client, { nodes: ['w1'], release: RELEASE });
  await expectAgreement(t, cluster);

  // Until the upgrade is finished, the same steps lead back.
  for (main of [toMain(OLDEST), CLI]) {
    await killAll();
    await Promise.all(MANAGERS.map((id) => cluster.startManager(id).ready));
    await cluster.startWorker('w1').ready;
    await expectAgreement(t, cluster);
    const { id } = await client.submit({ run: { type: 'exec', argv: ['true'] } });
    t.match(await client.waitFor(id), { state: 'succeeded' });
  }

  await client.cluster.finishUpgrade();
  await killAll();
  await Promise.all(MANAGERS.map((id) => cluster.startManager(id).ready));
  await expectAgreement(t, cluster);
  t.match(await client.getTask('order'), { state: 'succeeded' });
});
