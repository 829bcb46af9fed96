/**
 * Replaces two of three managers by empty ones, which must wait and report for whom. Then `recover`
 * restores the survivor's data. Each round uses different managers and a different start order, and
 * ends by putting the two old disks back.
 */
import { rename } from 'node:fs/promises';
import { Recovery } from '../../../../src/manager/bootstrap/recover.js';
import type { RunningManager } from '../../../../src/manager/manager.js';
import { systemRandom } from '../../../../src/shared/random.js';
import type { Test } from '../../../exact-tap.js';
import { EMPTY_INPUT, InProcessCluster, startManager, tasks } from '../in-process.js';
import { until } from '../process-helpers.js';

const COMMANDS = [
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
    const order = COMMANDS[Math.floor(round / 3) % COMMANDS.length] as readonly number[];
    const what = `round ${round}: m${survivor} survives, started in the order ${order.join(', ')}`;
    const trio = await InProcessCluster.open(t, 3);
    await trio.submit(await trio.leads(), tasks('kept', 20));
    await until(
      () => trio.at(survivor).replica.state.tasks.size === 20,
      `${what}: the survivor holds everything`,
    );
    const clusterId = trio.at(1).config.clusterId;
    for (const id of [1, 2, 3]) await trio.stop(id);
    const lost = [1, 2, 3].filter((id) => id !== survivor);
    for (const id of lost) await rename(trio.directoryOf(id), `${trio.directoryOf(id)}.old`);

    const blank: Promise<RunningManager>[] = [];
    for (const id of order) {
      if (id === survivor) await trio.start(id);
      else blank.push(trio.start(id));
    }
    for (const id of lost) {
      let reply = '';
      const waits = async (): Promise<boolean> => {
        const response = await trio.call.call(trio.addressOf(id), 'getManager', EMPTY_INPUT, {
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
      await until(waits, () => `${what}: m${id} to wait for cluster ${clusterId}: ${reply}`);
    }
    t.equal(trio.leader, null, `${what}: there is no leader, and no cluster is founded`);

    await trio.stop(survivor);
    const recovery = await Recovery.open(trio.directoryOf(survivor));
    t.match(
      recovery.survivor,
      { clusterId, tasks: 20, others: lost.map((id) => ({ name: `m${id}` })) },
      what,
    );
    await recovery.begin(systemRandom, Date.now());
    await recovery.close();
    await trio.start(survivor);
    await Promise.all(blank);
    await until(
      () => [1, 2, 3].every((id) => trio.at(id).replica.state.tasks.size === 20),
      `${what}: all three hold what the survivor had`,
    );
    await trio.submit(await trio.leads(), tasks('new', 1));

    const [old] = lost;
    const directory = `${trio.directoryOf(old as number)}.old`;
    await trio.stop(old as number);
    const back = await startManager({ ...trio.flagsOf(old as number), dataDir: directory });
    t.match(
      await back.failed,
      { code: 'staleTimeline' },
      `${what}: an old disk is told that its timeline is over, and stops`,
    );
    await trio.close();
  }
}
