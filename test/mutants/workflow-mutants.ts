import { type Mutant, mutant, sim, unit } from './mutant.js';

export const WORKFLOWS: readonly Mutant[] = [
  mutant(
    'any-end-is-success',
    'a dependency on success is met by any end',
    'src/model/workflow.ts',
    "on === 'finished' || on === outcome",
    "on !== 'failed' || on === outcome",
    sim('storm', 20, 'nothing starts early', 'nothing is left waiting'),
  ),
  mutant(
    'purge-forgets-dependents',
    'a purge drops a result that a dependent still needs',
    'src/cluster/commands/purge.ts',
    'graph.targets.size > 0 &&',
    'graph.targets.size < 0 &&',
    unit('D2: results outlive deletes'),
  ),
];
