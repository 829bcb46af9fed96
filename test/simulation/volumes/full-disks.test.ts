/** Disk usage is not in the log, so a new leader must learn it before it places a volume. */
import { slow } from '../../support/slow.ts';
import { Scenario } from '../story.ts';
import { USAGE } from './volumes.ts';

const CONTEXT = { forwarded: false, caller: null, signal: new AbortController().signal };
const FULL = { ...USAGE, disks: { volumes: { freeMiB: 10, totalMiB: 1000 } } };

slow.test('a nearly full disk gets no new volume, also right after a failover', async (t) => {
  const scenario = new Scenario('full disks', 1, { managers: 5, workers: 3, services: true });
  const { world } = scenario;
  const { byName } = world.oracle.state.volumes;
  for (const worker of world.workers) if (worker.nodeId !== 'w3') worker.usage = FULL;

  await scenario.run(async () => {
    // Once this job runs, all workers have registered.
    await scenario.begin('job', { ms: 100, fate: 'ok' });
    // Each volume is placed by another leader. Only w3 has room.
    for (const name of ['a', 'b', 'c']) {
      const leader = await scenario.until('a leader', () => scenario.leader);
      const run = { type: 'handler', name: 'work', input: { ms: 100, fate: 'ok' } };
      const body = { id: name, run, volumes: [{ name }] };
      await leader.server.handlers?.submitTask({ params: {}, query: {}, body } as never, CONTEXT);

      await scenario.until('the volume', () => byName.get(name)?.state === 'created');
      t.equal(byName.get(name)?.nodeId, 'w3', name);
      world.crashManager(leader);
    }
  });
});
