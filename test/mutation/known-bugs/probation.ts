import { type Mutant, mutant, unit } from '../mutant.ts';

const BLAME = 'src/cluster/commands/tasks/failure-blame.ts';
const SIMULATION = unit('probation runs no job more often than its rules allow');

const MODEL = 'src/model/services/probation.ts';

/** Bugs that make probation repeat a job that must not be repeated, or misjudge a release. */
export const PROBATION: readonly Mutant[] = [
  mutant(
    'probation-adds-attempts',
    'a job fails on the new version, and runs again on the old version without using an attempt',
    BLAME,
    'if (isRefusal && mayRepeat(task) && fallsBackToOld(state, task, node))',
    'if (mayRepeat(task) && fallsBackToOld(state, task, node))',
    SIMULATION,
  ),
  mutant(
    'probation-repeats-single-attempt',
    'a payment with maxAttempts: 1 fails on the new version, and runs again on the old version',
    BLAME,
    "if (failure.isRejected) return 'variant';",
    "if (failure.isRejected || isUnprovenFor(state, task, node)) return 'variant';",
    SIMULATION,
  ),
  mutant(
    'probation-strikes-in-outage',
    'a failure is a strike although the old version has failed since its successes',
    MODEL,
    'allowedStrikes === 0 ? tally : { ...tally, allowedStrikes: 0 }',
    'tally',
    unit("rule 2: there is no strike if the old version's latest first attempt failed"),
  ),
  mutant(
    'probation-without-warm-up',
    'a good release that is still connecting is rolled back',
    MODEL,
    'tally.strikes + (mayBeCold ? 0 : 1)',
    'tally.strikes + 1',
    unit('rule 3: strikes in the warm-up do not count towards the six'),
  ),
];
