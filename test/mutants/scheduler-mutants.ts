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
];
