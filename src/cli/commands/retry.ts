import { type Command, Option } from 'commander';
import type { Client } from '../../client/client.ts';
import {
  ABORTED_STEPS_CHOICES,
  ABORTED_STEPS_FLAG,
  type AbortedStepsChoice,
} from '../../model/steps/history.ts';
import { must } from '../../model/util/invariant.ts';
import { AFTER_ROLLBACK_FLAG } from '../../model/workflow.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { MAX_NAMED_RETRIES } from '../../protocol/routes/tasks.ts';
import type { RetriedTask, TaskRejection } from '../../protocol/schemas/task-changes.ts';
import { EXIT } from '../../terminal/exit.ts';
import { colorizeState, print, printStderr } from '../../terminal/output.ts';
import { forEachIdInBatches, type Outcomes } from '../lib/tasks/batches.ts';
import {
  actInTurn,
  createBulkCommand,
  type SelectionFlags,
  type TaskAction,
} from '../lib/tasks/selection.ts';

const MAX_SHOWN = 10;

interface Flags extends SelectionFlags {
  dependents?: boolean;
  fresh?: boolean;
  abortedSteps?: AbortedStepsChoice;
  afterRollback?: boolean;
}

const toOptions = ({
  dependents = false,
  fresh = false,
  abortedSteps,
  afterRollback = false,
}: Flags) => ({ dependents, fresh, abortedSteps, afterRollback });

/** A token with the role `read` may list the matching tasks, but may not ask for a prediction. */
function skipIfDenied(error: unknown): null {
  const isDenied = error instanceof QuorateError && error.code === 'permissionDenied';
  if (!isDenied) throw error;

  printStderr('this token may not retry tasks, so the list includes tasks that a retry leaves out');
  return null;
}

export const RETRY: TaskAction<Flags> = {
  name: 'retry',
  description:
    'Name the tasks, or select them with the flags. Each task gets all of its attempts back. In a workflow, the tasks that depend on a retried task will run again too.',
  states: ['failed', 'cancelled'],
  done: 'tried again',
  example: '--state failed --handler resize --since 2h',
  actOnAll: (client, filter, flags, onProgress) =>
    client.retryTasks(filter, { ...toOptions(flags), onProgress }),
  preview: (client, filter, flags) =>
    client
      .retryTasks(filter, { ...toOptions(flags), dependents: false, dryRun: true })
      .catch(skipIfDenied),
  predictRefusals,
  actOnIds: retryTogether,
  act: async (client, taskId, flags) => {
    const task = await client.retry(taskId, toOptions(flags));
    printDependents(task.dependents ?? [], flags);
    reportRejected(task.rejectedDependents ?? []);
    return task;
  },
  line: formatOutcome,
};

async function predictRefusals(client: Client, taskIds: string[], flags: Flags) {
  const refused: { id: string; error: QuorateError }[] = [];
  for (let from = 0; from < taskIds.length; from += MAX_NAMED_RETRIES) {
    const batch = taskIds.slice(from, from + MAX_NAMED_RETRIES);
    const results = await client
      .retryNamed(batch, { ...toOptions(flags), dryRun: true })
      .catch(skipIfDenied);
    if (results === null) break;

    for (const [index, id] of batch.entries()) {
      const error = results[index];
      if (error instanceof QuorateError) refused.push({ id, error });
    }
  }
  return refused;
}

type Retried = Pick<RetriedTask, 'id' | 'state' | 'dependents'>;

function formatOutcome({ id, state }: Retried): string {
  return `${id}  ${colorizeState(state)}`;
}

function printDependents(ids: readonly string[], flags: Flags): void {
  if (ids.length === 0) return;
  const heading = flags.dependents
    ? 'also tried again'
    : 'ended because of it, and need a retry of their own or --dependents';
  const shown = ids.length > MAX_SHOWN ? [...ids.slice(0, MAX_SHOWN), '...'] : ids;
  printStderr(`${heading}: ${shown.join(', ')}`);
}

/** The named task has been retried, so the command prints that task, and fails only at its end. */
function reportRejected(rejected: readonly TaskRejection[]): void {
  if (rejected.length === 0) return;
  for (const { id, detail } of rejected.slice(0, MAX_SHOWN))
    printStderr(detail.includes(`task ${id} `) ? detail : `${id} was not tried again: ${detail}`);
  if (rejected.length > MAX_SHOWN) printStderr('further dependents were not tried again either');
  process.exitCode = EXIT.failed;
}

/** Requests side by side could overtake each other, so the ids of a batch share one request. */
async function retryTogether(client: Client, taskIds: string[], flags: Flags): Promise<void> {
  // Only the single call retries dependents, and returns the whole task.
  const needsSingleCalls = flags.dependents === true || flags.json === true;
  if (needsSingleCalls || taskIds.length === 1) return actInTurn(client, taskIds, RETRY, flags);

  const retryBatch = async (batch: string[]): Promise<Outcomes<Retried>> => {
    const results = await client.retryNamed(batch, toOptions(flags));
    return async (id, index) => {
      const result = must(results[index], 'each id has a result');
      if (result instanceof QuorateError) throw result;
      return { id, ...result };
    };
  };
  await forEachIdInBatches(taskIds, MAX_NAMED_RETRIES, retryBatch, (task) => {
    printDependents(task.dependents ?? [], flags);
    print(formatOutcome(task));
  });
}

export const command = (): Command =>
  createBulkCommand(RETRY)
    .option(
      '--dependents',
      "also retry the parents and the tasks outside the task's workflow that ended because of it, and the tasks that succeeded after it because its failure was allowed",
    )
    .option(
      '--fresh',
      "discard the steps and signals of a handler, so that it starts from the beginning with new idempotency keys. The handler's side effects will happen again",
    )
    .addOption(
      new Option(
        `${ABORTED_STEPS_FLAG} <choice>`,
        'repeat or keep the steps that returned after a cancel had aborted their signal. Such a step may have done only part of its work, so its task is not retried without this choice',
      )
        .choices(ABORTED_STEPS_CHOICES)
        .conflicts('fresh'),
    )
    .option(
      AFTER_ROLLBACK_FLAG,
      'retry although a task with ranAndFailed or always has run after the failure, or although a member or child that you name is outdated, or its parent has given up on it. Work that has succeeded does not run again, even if it has been undone',
    )
    .hook('preAction', (retry) => {
      if (retry.opts()['fresh'] === true)
        printStderr(
          'warning: with --fresh all steps run again with new idempotency keys, so their effects, such as payments, repeat',
        );
    });
