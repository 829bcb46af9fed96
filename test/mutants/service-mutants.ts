import { type Mutant, mutant, unit } from './mutant.js';

const PLANNER = 'src/scheduler/services/reconcile.ts';

/** Bugs that let an update drop requests. */
export const SERVICES: readonly Mutant[] = [
  mutant(
    'surge-not-limited',
    'an update starts one instance more than maxSurge allows',
    PLANNER,
    'desired + (isExclusive ? 0 : update.maxSurge) - counted',
    'desired + (isExclusive ? 0 : update.maxSurge + 1) - counted',
    unit('services keep their limits'),
  ),
  mutant(
    'unavailable-not-limited',
    'an update stops one instance more than maxUnavailable allows',
    PLANNER,
    'Math.max(0, desired - update.maxUnavailable)',
    'Math.max(0, desired - update.maxUnavailable - 1)',
    unit('services keep their limits'),
  ),
  mutant(
    'untried-version-is-stable',
    'a version that never had an instance becomes the target of rollbacks',
    PLANNER,
    'this.#all.length > 0 || stableVersion === version',
    'this.#all.length >= 0 || stableVersion === version',
    unit('a version that was applied without replicas'),
  ),
  mutant(
    'instance-in-queue',
    'instances use up the limits of the queue with the name of their service',
    'src/model/queue.ts',
    "kind === 'job' ? queue :",
    "kind !== 'workflow' ? queue :",
    unit('a service uses none of the limits of the queue with its name'),
  ),
  mutant(
    'instance-behind-jobs',
    'a backlog of jobs with a high priority starves a service',
    'src/scheduler/order.ts',
    'return a.hasInstances;',
    'return b.hasInstances;',
    unit('instances are placed before jobs of any priority'),
  ),
  mutant(
    'signal-before-unlisting',
    'an instance gets its signal while proxies may still list it',
    'src/worker/services/instance.ts',
    "!this.#wasListed || reason === 'superseded'",
    "!this.#wasListed || reason !== 'timeout'",
    unit('S6: a listed instance is signalled only after its delay'),
  ),
];
