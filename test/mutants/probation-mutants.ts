import { type Mutant, mutant, unit } from './mutant.js';

const BLAME = 'src/cluster/commands/blame.ts';
const SIMULATION = unit('probation runs no job more often than its rules allow');

/** Bugs that make probation repeat a job that must not be repeated. */
export const PROBATION: readonly Mutant[] = [
  mutant(
    'probation-repeats-single-attempt',
    'a payment with maxAttempts: 1 fails on the new version, and runs again on the old version',
    BLAME,
    'if (!mayRepeat(task) || failure.hasDelay) return null;',
    'if (failure.hasDelay) return null;',
    SIMULATION,
  ),
  mutant(
    'probation-repeats-non-retryable',
    'a retry throws a NonRetryableError on the new version, and runs again on the old version',
    BLAME,
    'if (failure.nonRetryable) return null;',
    '',
    SIMULATION,
  ),
];
