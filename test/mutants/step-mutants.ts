import { type Mutant, mutant, unit } from './mutant.js';

const SIMULATION = unit('steps run once when stored');

/** Bugs that repeat a step, or leave a task suspended. */
export const STEPS: readonly Mutant[] = [
  mutant(
    'retry-forgets-steps',
    'a retry runs the stored steps again',
    'src/cluster/commands/retry.ts',
    'original, checkpoints }',
    'original, checkpoints: checkpoints.slice(1) }',
    SIMULATION,
  ),
  mutant(
    'stale-attempt-writes',
    'an attempt that was given up still stores its step',
    'src/cluster/commands/reports.ts',
    "  if (existing === null) return 'unknown';",
    `  if (existing === null) return 'unknown';
  if (item.state === 'running' && item.checkpoint && context.state.tasks.has(item.taskId))
    writeCheckpoint(context, existing as TaskEntry, item.checkpoint);`,
    SIMULATION,
  ),
  mutant(
    'wake-up-lost',
    'a signal that comes while the attempt runs does not end the wait that follows',
    'src/cluster/commands/checkpoints/suspend.ts',
    'findEnd(context, task, checkpoint) !== null',
    'findEnd(context, task, checkpoint) === undefined',
    unit('a signal that comes while a step runs'),
  ),
  mutant(
    'parent-not-resumed',
    'a parent stays suspended after its children have ended',
    'src/cluster/commands/tasks.ts',
    'resume(context, owner, index);',
    'resume(context, owner, index + 1);',
    SIMULATION,
  ),
];
