import { type Mutant, mutant, sim, unit } from './mutant.js';

/** Bugs in task options, one for each rule in test/sim/checkers/task-options.ts. */
export const ASKED: readonly Mutant[] = [
  mutant(
    'delay-forgotten',
    'a task that asks for a delay does not wait',
    'src/cluster/state/queue.ts',
    'spec.delay === 0 ? 0 : submittedAt + spec.delay',
    '0',
    sim('quiet', 10, 'delays'),
  ),
  mutant(
    'begins-too-late',
    'a task starts although its startBefore has passed',
    'src/cluster/state/deadlines.ts',
    'const mustBegin =\n    startDeadline !== 0 && ',
    'const mustBegin = startDeadline < 0 && ',
    sim('storm', 20, 'deadlines'),
  ),
  mutant(
    'begun-only-if-it-said-so',
    'a task counts as not started if its first attempt ended before it was reported as running',
    'src/cluster/state/deadlines.ts',
    "startedAt !== null || (outcome !== null && outcome !== 'lost' && outcome !== 'released')",
    'startedAt !== null',
    unit('a task that started in time is retried'),
  ),
  mutant(
    'paused-and-started',
    'tasks are placed as if no queue was paused',
    'src/cluster/state/paused.ts',
    ' || paused.has(queue)',
    '',
    sim('workers', 20, 'pauses'),
  ),
  mutant(
    'key-free-too-early',
    'a unique key with a hold time is freed as soon as its task finishes',
    'src/cluster/state/unique-keys.ts',
    '(holder.retained !== null && holder.retained.expiresAt <= nowMs)',
    'holder.retained !== null',
    sim('quiet', 20, 'unique'),
  ),
  mutant(
    'retry-does-nothing',
    'a retry of a failed task is acknowledged but has no effect',
    'src/cluster/commands/retry.ts',
    '  state.counts[finished.state]--;\n',
    "  if (finished.state === 'failed') return { code: 'ok', revision: index };\n  state.counts[finished.state]--;\n",
    sim('storm', 20, 'retries'),
  ),
  mutant(
    'list-misses-what-is-tried-again',
    'a task that is retried while a list reads the unfinished tasks is missing from the list',
    'src/manager/api/handlers/list-tasks.ts',
    'queuedSeq: position.queuedSeq,\n      finishedSeq',
    'queuedSeq: source.live().queuedSeq, finishedSeq',
    unit('a task retried after the unfinished tasks were read is listed exactly once'),
  ),
];
