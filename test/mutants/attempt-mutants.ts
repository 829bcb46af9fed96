import { type Mutant, mutant, unit } from './mutant.js';

export const ATTEMPTS: readonly Mutant[] = [
  mutant(
    'lost-starts-twice',
    'a task with one attempt runs again after its node was lost',
    'src/cluster/commands/tasks.ts',
    'task.options.maxAttempts > 1 && task.status.lostAttempts',
    'task.status.lostAttempts',
    unit('lost nodes leave a task all its attempts'),
  ),
  mutant(
    'retries-return-to-broken-node',
    'retries do not wait for a healthy node',
    'src/cluster/queries/avoid.ts',
    '? SUSPECT : 0',
    '? 0 : 0',
    unit('broken nodes are degraded, and no task fails for good'),
  ),
  mutant(
    'degraded-without-evidence',
    'failures in a row are enough to degrade a node',
    'src/cluster/commands/health.ts',
    'return hasEvidence && ',
    'return (hasEvidence || streak.tasks > 0) && ',
    unit('bad tasks and shared outages degrade no node'),
  ),
];
