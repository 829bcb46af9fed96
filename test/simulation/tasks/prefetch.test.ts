/**
 * A backlog of quick tasks under the usual faults (checkers/prefetch.ts).
 *
 * A worker prefetches a task by taking it before a slot is free. `runSeed` simulates a cluster
 * under random load, with the faults of a profile for `faultsMs`. Its `failure` is the first rule
 * that a checker saw broken, and its `counts` show that the cases of interest occurred.
 */
import t from '../../support/exact-tap.ts';
import { slow } from '../../support/slow.ts';
import type { ProfileName } from '../profiles.ts';
import { runSeed } from '../run.ts';

t.setTimeout(0);

const PROFILES: readonly ProfileName[] = [
  'upgrades',
  'workers',
  'quiet',
  'storm',
  'crashes',
  'pauses',
];
const FIRST = Number(process.env['FIRST_SEED'] ?? 3);
const SEEDS = Number(process.env['PREFETCH_SEEDS'] ?? 1);
/** Further seeds run until each of these has happened to a prefetched attempt. */
const EVENTS = ['assigned', 'started', 'handedBack', 'blocked', 'lost'];
/**
 * Prefetching gives way to other work, so it is rare when several clients keep the workers busy.
 * Every fifth seed keeps that mixed load, and the other seeds have one client.
 */
const hasMixedLoad = (seed: number): boolean => seed % 5 === 3;

slow.test('prefetching keeps its rules, and every promise about tasks', async (t) => {
  const totals = new Map(EVENTS.map((event) => [event, 0]));
  const lacksEvent = (): boolean => [...totals.values()].includes(0);

  for (let seed = FIRST; seed < FIRST + SEEDS + (lacksEvent() ? 24 : 0); seed++) {
    const profile = PROFILES[seed % PROFILES.length] as ProfileName;
    const { failure, counts } = await runSeed(seed, {
      profile,
      faultsMs: 2000,
      change: (plan) => ({
        ...plan,
        quickBacklog: true,
        workers: Math.min(plan.workers, 2),
        clients: hasMixedLoad(seed) ? plan.clients : 1,
      }),
    });
    t.equal(failure?.message, undefined, `seed ${seed}, ${profile}`);
    for (const [event, total] of totals)
      totals.set(event, total + (counts[`prefetch.${event}`] ?? 0));
  }

  for (const [event, total] of totals) t.ok(total > 0, `${event}: ${total} prefetched attempts`);
});
