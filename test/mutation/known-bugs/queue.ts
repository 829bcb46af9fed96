import { type Mutant, mutant, sim, unit } from '../mutant.ts';

/** Bugs in limits, order and counts. The scheduler and `apply` share those that reach the log. */
export const QUEUES: readonly Mutant[] = [
  mutant(
    'starts-charged-half',
    'a rate limit allows twice its rate',
    'src/model/queues/rate-limit.ts',
    'return { level, at: nowMs };',
    'return { level: level - limit.per / 2, at: nowMs };',
    sim('storm', 20, 'limits'),
  ),
  mutant(
    'ordered-is-ignored',
    'the setting ordered is accepted and lost',
    'src/cluster/commands/queues/settings.ts',
    'queue.settings = next;',
    'queue.settings = next = next.ordered ? { ...next, ordered: false } : next;',
    sim('storm', 20, 'order'),
  ),
  mutant(
    'apply-trusts-concurrency',
    'only the scheduler checks the concurrency of a queue',
    'src/cluster/state/queues/start-blockers.ts',
    'countActive(queue) >= concurrency',
    'countActive(queue) > concurrency',
    unit('retried tasks obey the concurrency of their '),
  ),
];
