import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(300_000);

/** Managers restarted one after the other on purpose, on real processes, while clients submit. */
t.test('a rolling restart: each leader hands over, and nothing is lost', async (t) => {
  const output: string[] = [];
  // A transfer may take two election timeouts. Long timeouts keep a slow machine from missing that
  // limit or starting an election.
  const cluster = await TestCluster.start(t, {
    managerArgs: ['--election-ticks', '40', '--log-level', 'info'],
    onLog: (name, line) => output.push(`${name}: ${line}`),
  });
  const { local, client } = cluster;

  let isStopped = false;
  let longestMs = 0;
  const load = (async () => {
    for (let index = 0; !isStopped; index += 1) {
      const id = `task-${index}`;
      const sentMs = systemClock.nowMs();
      const result = await client.submit({
        id,
        run: { type: 'handler', name: 'digest', input: { text: id } },
        maxAttempts: 1000,
        backoff: { delay: 10 },
      });
      longestMs = Math.max(longestMs, systemClock.nowMs() - sentMs);
      cluster.acknowledged.add(result.id);
      // Keep the load light, so that it does not compete for the CPU.
      await sleep(systemClock, 10);
    }
  })();

  for (let round = 0; round < 3; round += 1) {
    const serverId = await local.leader();
    const child = local.managers.get(serverId);
    if (child === undefined) throw new Error(`manager ${serverId} was never started`);

    output.length = 0;
    t.ok((await local.stopOne(child)).clean, `manager ${serverId} ends by itself`);
    const log = output.filter((line) => line.startsWith(child.name)).join('\n');
    t.match(log, /no longer the leader/, 'its leadership ended while it still served');
    t.notMatch(log, /could not be handed over/);
    await cluster.restart(serverId);
  }

  isStopped = true;
  await load;
  await cluster.settle();
  // The verdict looks for each task of `cluster.acknowledged` in the managers' state.
  t.same((await cluster.verdict()).lost, []);
  t.comment(`${cluster.acknowledged.size} submits, the longest took ${Math.round(longestMs)} ms`);
});
