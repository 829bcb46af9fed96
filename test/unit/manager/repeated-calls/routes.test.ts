/** Every route that writes has a case in cases.ts, in which its first response is lost. */
import { readFileSync } from 'node:fs';
import { META_KEY } from '../../../../src/cluster/codec/records.ts';
import { readLogical } from '../../../../src/cluster/state/entities.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import { isWrite, type RouteName, routes } from '../../../../src/protocol/routes.ts';
import { liveRecords } from '../../../support/cluster/live-records.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';
import { CASES, type Case } from './cases.ts';
import { LossyCluster } from './lossy-cluster.ts';

const WRITES = (Object.keys(routes) as RouteName[]).filter(isWrite);

/** Everything that the cluster has stored, except for its clock and its log of events. */
function describeState({ state, sim, backupRequests }: LossyCluster): unknown[] {
  const { queuedSeq, finishedSeq, counts, settings, version } = state;
  const records = liveRecords(state)
    .filter(({ key }) => key !== META_KEY)
    .map(({ key, value }) => value && readLogical(key, value, version.number));
  const { configuration } = sim.leader.replica.status();
  return [
    { queuedSeq, finishedSeq, ...counts },
    settings,
    configuration,
    backupRequests,
    ...records,
  ].map((part) => JSON.stringify(part));
}

/** Returns the call's result or error, and the states before and after the repeat. */
async function play(route: RouteName, example: Case, { failsOver = false }) {
  const cluster = await LossyCluster.create(example.managers);
  for (const step of example.prepare ?? []) await step(cluster);

  const repeat = await cluster.loseResponse(route, () => example.send(cluster));
  if (failsOver) await cluster.failOver();
  await example.meanwhile?.(cluster);
  // The controllers finish their reactions, so that any later change is due to the repeat.
  await cluster.sim.elapse(500);

  const before = describeState(cluster);
  const result = await repeat().catch((error: unknown) => error);
  return { result, before, after: describeState(cluster) };
}

t.test('every route that writes has a case with a lost response', async (t) => {
  t.same(Object.keys(CASES).sort(), WRITES.toSorted());
});

t.test('repeats.ts names exactly the routes whose repeat acts again', async (t) => {
  const source = readFileSync('src/protocol/repeats.ts', 'utf8');
  const isListed = (name: RouteName) =>
    source.includes(`\`${routes[name].method} ${routes[name].path}\``);
  t.same(
    WRITES.filter(isListed),
    WRITES.filter((name) => CASES[name]?.actsAgain),
  );
});

for (const failsOver of [false, true]) {
  slow.test(`a lost response, with ${failsOver ? 'a new' : 'the same'} leader`, async (t) => {
    for (const route of WRITES) {
      const example = CASES[route];
      if (example === undefined) continue;

      await t.test(route, async (t) => {
        const { result, before, after } = await play(route, example, { failsOver });
        if (example.actsAgain) t.notSame(after, before, 'the repeat acts again');
        else t.same(after, before, 'the repeat changes nothing');

        const error = result instanceof Error ? result : undefined;
        const code = error instanceof QuorateError ? error.code : error?.name;
        t.equal(code, example.error, error?.message ?? 'the call succeeds');
        if (example.result !== undefined) t.match(result, example.result);
      });
    }
  });
}
