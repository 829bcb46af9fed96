import type { AbortedStepsChoice } from '../../model/steps/history.ts';
import { fromProblem, QuorateError } from '../../protocol/errors.ts';
import type { BodyOf } from '../../protocol/http.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import { type Caller, isRejectedRepeat } from '../caller.ts';
import { toErrorCode } from '../errors.ts';
import { explainMissingRoute } from './bulk.ts';

export interface RetryChoices {
  readonly fresh?: boolean;
  readonly abortedSteps?: AbortedStepsChoice | undefined;
  readonly afterRollback?: boolean;
}

export type NamedRetryResult =
  { readonly state: TaskView['state']; readonly dependents: string[] } | QuorateError;

export const toRetryChoices = ({
  fresh,
  abortedSteps,
  afterRollback,
}: RetryChoices): Omit<BodyOf<'retryNamedTasks'>, 'ids'> => ({
  ...(fresh === true && { checkpoints: 'drop' }),
  ...(abortedSteps !== undefined && { abortedSteps }),
  ...(afterRollback === true && { afterRollback }),
});

export async function retryNamed(
  caller: Caller,
  ids: readonly string[],
  choices: RetryChoices,
): Promise<NamedRetryResult[]> {
  const body = { ids: [...ids], ...toRetryChoices(choices) };
  const answer = await caller.execute('retryNamedTasks', { body });
  if (answer.kind === 'rejected') {
    // The caller must not fall back to single calls, which would not be recognized as repeats.
    if (isRejectedRepeat(answer, 'methodNotAllowed'))
      throw new QuorateError(
        'outcomeUnknown',
        'the tasks may have been retried before a manager of an older release took over: check their states',
      );
    explainMissingRoute(fromProblem(answer.problem));
  }

  return answer.response.results.map((result) =>
    'code' in result ? fromProblem({ ...result, code: toErrorCode(result) }) : result,
  );
}
