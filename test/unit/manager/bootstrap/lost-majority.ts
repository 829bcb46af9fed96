/**
 * Replaces two of three managers by empty ones, which must wait and report for whom. Then `recover`
 * restores the survivor's data. Each round uses different managers and a different start order, and
 * ends by putting the two old disks back.
 */
import { rename } from 'node:fs/promises';
import { Recovery } from '../../../../src/manager/bootstrap/recover.ts';
import type { RunningManager } from '../../../../src/manager/manager.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import type { Test } from '../../../support/exact-tap.ts';
import {
  EMPTY_INPUT,
  InProcessCluster,
  startManager,
  tasks,
} from '../../../support/manager/in-process-cluster.ts';
import { waitUntil } from '../../../support/wait.ts';

const START_ORDERS = [
  [1, 2, 3],
  [1, 3, 2],
  [2, 1, 3],
  [2, 3, 1],
  [3, 1, 2],
  [3, 2, 1],
] as const;

export async function lostMajority(t: Test, rounds: number): Promise<void> {
  for (let round = 0; round < rounds; round += 1) {
    const survivor = (round % 3) + 1;
    const order = START_ORDERS[Math.floor(round / 3) % START_ORDERS.length] as readonly number[];
    const label = `round ${round}: m${survivor} survives, started in the order ${order.join(', ')}`;

    const cluster = await InProcessCluster.open(t, 3);
    await cluster.submit(await cluster.leads(), tasks('kept', 20));
    await waitUntil(
      `${label}: the survivor holds everything`,
      () => cluster.at(survivor).replica.state.tasks.size === 20,
    );

    const clusterId = cluster.at(1).config.clusterId;
    for (const id of [1, 2, 3]) await cluster.stop(id);
    const lost = [1, 2, 3].filter((id) => id !== survivor);
    for (const id of lost) await rename(cluster.directoryOf(id), `${cluster.directoryOf(id)}.old`);

    const emptyManagers: Promise<RunningManager>[] = [];
    for (const id of order) {
      if (id === survivor) await cluster.start(id);
      else emptyManagers.push(cluster.start(id));
    }

    for (const id of lost) {
      let reply = '';
      const isWaiting = async (): Promise<boolean> => {
        const response = await cluster.call.call(cluster.addressOf(id), 'getManager', EMPTY_INPUT, {
          timeoutMs: 1000,
        });
        reply =
          response.kind === 'ok'
            ? `${response.response.clusterId} ${response.response.waitsFor}`
            : JSON.stringify(response);
        return (
          response.kind === 'ok' &&
          response.response.clusterId === null &&
          response.response.waitsFor?.includes(clusterId) === true
        );
      };
      await waitUntil(
        () => `${label}: m${id} to wait for cluster ${clusterId}: ${reply}`,
        isWaiting,
      );
    }
    t.equal(cluster.leader, null, `${label}: there is no leader, and no cluster is founded`);

    await cluster.stop(survivor);
    const recovery = await Recovery.open(cluster.directoryOf(survivor));
    t.match(
      recovery.survivor,
      { clusterId, tasks: 20, others: lost.map((id) => ({ name: `m${id}` })) },
      label,
    );
    await recovery.begin(systemRandom, Date.now());
    await recovery.close();

    await cluster.start(survivor);
    await Promise.all(emptyManagers);
    await waitUntil(`${label}: all three hold what the survivor had`, () =>
      [1, 2, 3].every((id) => cluster.at(id).replica.state.tasks.size === 20),
    );
    await cluster.submit(await cluster.leads(), tasks('new', 1));

    const [old] = lost;
    const directory = `${cluster.directoryOf(old as number)}.old`;
    await cluster.stop(old as number);
    const back = await startManager({ ...cluster.flagsOf(old as number), dataDir: directory });
    t.match(
      await back.failed,
      { code: 'staleTimeline' },
      `${label}: an old disk is told that its timeline is over, and stops`,
    );
    await cluster.close();
  }
}
