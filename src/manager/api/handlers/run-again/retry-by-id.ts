/**
 * Retries tasks that the user has named. A retry has two parts: the command for the task itself, and
 * then the search for the tasks that had ended because of it (retry-dependents.ts).
 */

import { findTask } from '../../../../cluster/queries/views.ts';
import { taskBytes } from '../../../../cluster/state/sizes.ts';
import type { CommandOf, Outcome } from '../../../../model/command.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import type { Call } from '../../../../model/repeated-call.ts';
import { getCause } from '../../../../model/workflow.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import { RETRYABLE_CODES } from '../../../../protocol/repeats.ts';
import type { NamedRetry } from '../../../../protocol/schemas/task-changes.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import { type CallContext, implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOne, requireSuccess } from '../propose.ts';
import { requireTask } from '../read-consistency.ts';
import { findRecordedCall, identifyCall } from '../repeated-calls.ts';
import { readTaskView } from '../tasks/view.ts';
import { RunAgainCheck } from './check.ts';
import type { RetryOptions } from './facts.ts';
import { type Dependents, listOrRetryDependents } from './retry-dependents.ts';

/** A retry whose command has been accepted, or whose task had succeeded already. */
interface Begun {
  readonly command: CommandOf<'retry'>;
  readonly outcome: Outcome;
  /** The task whose failure had ended the retried task, or else the retried task itself. */
  readonly cause: TaskId;
}

export function retryHandlers({ replica }: HandlersOptions) {
  /** The calls that are still busy with the dependents of a retried task, by their keys. */
  const cascades = new Map<string, Promise<Dependents>>();

  /** A long cascade can outlast its try. The repeat must not retry the same tasks beside it. */
  function joinOrBegin(
    call: Call | undefined,
    begin: () => Promise<Dependents>,
  ): Promise<Dependents> {
    if (call === undefined) return begin();
    const cascade = cascades.get(call.key) ?? begin().finally(() => cascades.delete(call.key));
    cascades.set(call.key, cascade);
    return cascade;
  }

  /** Returns the dependents, which are retried too if the command says so. */
  async function finishRetry(begun: Begun, caller: Caller | null): Promise<Dependents> {
    const { command, outcome, cause } = begun;
    const { call, afterRollback } = command;
    const retriesDependents = command.dependents === true;

    // A failover may have interrupted an earlier try between the task and its dependents. The
    // repeat then continues with the dependents that had ended before that try.
    const recorded = findRecordedCall(replica, call);
    const retry = {
      taskId: command.taskId,
      cause: recorded?.cause ?? cause,
      lastFinishedSeq: recorded?.finishedSeq ?? replica.state.finishedSeq,
      firstTriedAt: recorded?.at ?? null,
      ...(afterRollback && { afterRollback }),
    };
    const dependents = await joinOrBegin(call, () =>
      listOrRetryDependents(replica, retry, retriesDependents, caller),
    );

    // A task that has succeeded is no error if dependents were retried: an earlier retry of the
    // task may have left them out.
    const hasRetriedDependents = retriesDependents && dependents.ids.length > 0;
    if (hasRetriedDependents) return dependents;

    // The caller wanted only the dependents to run, so their refusal is the reason that matters.
    const [refused] = dependents.rejected;
    if (outcome.code === 'taskFinished' && refused)
      throw new QuorateError(refused.code, refused.detail);

    requireSuccess(outcome, { replica, command, caller });
    return dependents;
  }

  return implement({
    retryTask: async ({ params: { id }, query }, context) => {
      const { caller = null } = context;
      const options = toOptions(query);
      const check = await prepareCheck(replica, [id], options, caller);
      const begun = await beginRetry(replica, check, id, options, context);

      const view = readTaskView(replica, caller, requireTask(replica, id, caller));
      const { ids, rejected } = await finishRetry(begun, caller);
      return {
        ...view,
        ...(ids.length > 0 && { dependents: ids }),
        ...(rejected.length > 0 && { rejectedDependents: rejected }),
      };
    },

    retryNamedTasks: async ({ body: { ids, dryRun, ...choices } }, context) => {
      const { caller = null } = context;
      const options = toOptions(choices);
      const check = await prepareCheck(replica, ids, options, caller);
      if (dryRun) return { results: ids.map((id) => predict(replica, check, id, options, caller)) };

      // The commands are proposed without a pause, so they keep their order and share a write.
      const begin = async (id: string) => {
        const begun = await beginRetry(replica, check, id, options, context);
        const { state } = requireTask(replica, id, caller).status;
        return { begun, state };
      };
      const settled = await Promise.allSettled(ids.map(begin));

      const results: NamedRetry[] = [];
      for (const result of settled) {
        await replica.work.resume('request');
        if (replica.isReplacing) await replica.read();
        try {
          if (result.status === 'rejected') throw result.reason;
          const { begun, state } = result.value;
          results.push({ state, dependents: (await finishRetry(begun, caller)).ids });
        } catch (error) {
          // After an error such as a lost leadership, the client repeats the whole call.
          if (!(error instanceof QuorateError) || RETRYABLE_CODES.has(error.code)) throw error;
          results.push({ code: error.code, detail: error.message });
        }
      }
      return { results };
    },
  });
}

function toOptions(choices: QueryOf<'retryTask'>): RetryOptions {
  const { dependents, checkpoints, abortedSteps, afterRollback } = choices;
  return {
    ...(dependents === 'retry' && { dependents: true }),
    ...(checkpoints === 'drop' && { fresh: true }),
    ...(abortedSteps && { abortedSteps }),
    ...(afterRollback === true && { afterRollback }),
  };
}

/** Does the searches for all tasks in advance, so that `beginRetry` needs no pause. */
async function prepareCheck(
  replica: Replica,
  ids: readonly string[],
  options: RetryOptions,
  caller: Caller | null,
): Promise<RunAgainCheck> {
  await replica.read();
  const check = new RunAgainCheck(replica, caller, 'id');
  for (const id of ids) {
    const task = findTask(replica.state, taskId(id), replica.finished);
    if (task !== null) check.add(task, options);
  }
  await check.searchAll();
  return check;
}

/** Throws QuorateError taskNotFound. */
function predict(
  replica: Replica,
  check: RunAgainCheck,
  id: string,
  options: RetryOptions,
  caller: Caller | null,
): NamedRetry {
  const task = requireTask(replica, id, caller);
  const refusal = check.findRefusal(check.add(task, options));
  if (refusal !== null) return { code: refusal.code, detail: refusal.message };
  return { state: task.status.state, dependents: [] };
}

/** Proposes the command before its first pause. Throws QuorateError for a refusal. */
async function beginRetry(
  replica: Replica,
  check: RunAgainCheck,
  id: string,
  options: RetryOptions,
  context: CallContext,
): Promise<Begun> {
  const { caller = null } = context;
  const task = requireTask(replica, id, caller);
  const call = identifyCall(context, `retry ${task.id}`);
  const cause = getCause(task) ?? task.id;

  // The task may have changed during the search.
  const candidate = check.add(task, options);
  const refusal = findRecordedCall(replica, call) ? null : check.findRefusal(candidate);
  if (refusal !== null) throw new QuorateError(refusal.code, refusal.message);

  const command = { ...check.toCommand(candidate), ...(call && { call: { ...call, cause } }) };
  const outcome = await proposeOne(replica, command, caller, taskBytes(task));
  const hadSucceeded = outcome.code === 'taskFinished';
  if (!hadSucceeded) requireSuccess(outcome, { replica, command, caller });
  return { command, outcome, cause };
}
