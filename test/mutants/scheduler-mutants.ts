import { type Mutant, mutant, unit } from './mutant.js';

/** Bugs in parking, packing and reservations. */
export const SCHEDULER: readonly Mutant[] = [
  mutant(
    'parked-for-ever',
    'a freed slot wakes no parked task',
    'src/scheduler/node-index.ts',
    "if (gain !== 'nothing') indexed.openedAt",
    "if (gain === 'anything') indexed.openedAt",
    unit('after any changes, no task stays parked'),
  ),
  mutant(
    'released-node-stays-idle',
    'the end of a reservation wakes no parked task',
    'src/scheduler/node-index.ts',
    'if (!isReserved) indexed.openedAt = ++this.clock;',
    '',
    unit('after any changes, no task stays parked'),
  ),
  mutant(
    'backfill-without-a-bound',
    'tasks backfill although nothing says when the holder could start',
    'src/scheduler/reservations.ts',
    'Number.isFinite(fitsAt) && latestEnd',
    'latestEnd',
    unit('a large task starts next'),
  ),
  mutant(
    'plain-best-fit',
    'tasks that could run anywhere take the nodes that others depend on',
    'src/scheduler/packing.ts',
    'group.scarcity += pressure',
    'group.scarcity += 0 * pressure',
    unit('scarce nodes are kept'),
  ),
  mutant(
    'ahead-of-a-failure',
    'the slot of a failed attempt is given away before its consequences are known',
    'src/scheduler/in-flight.ts',
    "if (end !== 'succeeded' || !isJob",
    'if (!isJob',
    unit('placing ahead starts the same tasks in the same order'),
  ),
  mutant(
    'ahead-of-a-workflow',
    'placing ahead overlooks that the last member ends its workflow',
    'src/scheduler/released-tasks.ts',
    'if (!isEnding(id)) return true;',
    'if (id) return true;',
    unit('whatever releases a task, its priority counts'),
  ),
  mutant(
    'new-groups-last',
    'a group that had nothing due waits for a whole round',
    'src/cluster/state/queues/groups.ts',
    'group.turn = round.newTurn;',
    'group.turn = round.turn;',
    unit('groups that had nothing due go first'),
  ),
  mutant(
    'new-groups-always-first',
    'a stream of new groups starves the busy ones',
    'src/cluster/state/queues/groups.ts',
    'Math.max(round.newTurn + 1, round.turn - leadTurns)',
    '0 * leadTurns',
    unit('no stream of new groups starves the busy ones'),
  ),
];
