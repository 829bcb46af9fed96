import type { AbortedStepsChoice } from '../../model/steps/history.ts';
import { fromProblem, type QuorateError } from '../../protocol/errors.ts';
import type { BodyOf } from '../../protocol/http.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import type { Caller } from '../caller.ts';
import { toErrorCode } from '../errors.ts';

export interface RetryChoices {
  readonly fresh?: boolean;
  readonly abortedSteps?: AbortedStepsChoice | undefined;
  readonly afterRollback?: boolean;
}

export interface NamedRetryOptions extends RetryChoices {
  readonly dryRun?: true;
}

export type NamedRetryResult =
  { readonly state: TaskView['state']; readonly dependents: string[] } | QuorateError;

export const toRetryChoices = ({
  fresh,
  abortedSteps,
  afterRollback,
}: RetryChoices): Omit<BodyOf<'retryNamedTasks'>, 'ids' | 'dryRun'> => ({
  ...(fresh === true && { checkpoints: 'drop' }),
  ...(abortedSteps !== undefined && { abortedSteps }),
  ...(afterRollback === true && { afterRollback }),
});

export async function retryNamed(
  caller: Caller,
  ids: readonly string[],
  { dryRun, ...choices }: NamedRetryOptions,
): Promise<NamedRetryResult[]> {
  const body = { ids: [...ids], ...toRetryChoices(choices), ...(dryRun && { dryRun }) };
  const { results } = await caller.request('retryNamedTasks', { body });
  return results.map((result) =>
    'code' in result ? fromProblem({ ...result, code: toErrorCode(result) }) : result,
  );
}
