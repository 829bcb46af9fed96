import { type Mutant, mutant, unit } from '../mutant.ts';

const CONTRACT = unit('the contract of the SDK holds on a test cluster');

export const SDK: readonly Mutant[] = [
  mutant(
    'gave-up-and-succeeded',
    'a handler that returns because of its signal counts as succeeded',
    'src/worker/executors/handler/stopping.ts',
    ' && !this.isNoticed);',
    ');',
    CONTRACT,
  ),
  mutant(
    'retrying-after-final',
    'the worker guesses from the attempt number whether a task runs again',
    'src/worker/tasks/events.ts',
    "(decision === 'failed') this.#emit('failed',",
    "(decision === 'failed' || (decision === 'pending' && hasFailed)) this.#emit(attempt >= maxAttempts ? 'failed' : 'retrying',",
    CONTRACT,
  ),
  mutant(
    'short-pages',
    'listTasks returns the first response, even if it is empty',
    'src/client/task-calls.ts',
    'found.size >= limit',
    'true',
    CONTRACT,
  ),
];
