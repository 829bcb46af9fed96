import { type Command, Option } from 'commander';
import {
  ABORTED_STEPS_CHOICES,
  ABORTED_STEPS_FLAG,
  type AbortedStepsChoice,
} from '../../model/steps/history.js';
import { AFTER_ROLLBACK_FLAG } from '../../model/workflow.js';
import { QuorateError } from '../../protocol/errors.js';
import { colorizeState, printStderr } from '../../terminal/output.js';
import { createBulkCommand, type SelectionFlags, type TaskAction } from '../lib/tasks/selection.js';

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
  act: async (client, taskId, flags) => {
    const task = await client.retry(taskId, toOptions(flags));
    const ids = task.dependents ?? [];
    if (ids.length > 0) {
      const heading = flags.dependents
        ? 'also tried again'
        : 'ended because of it, and need a retry of their own or --dependents';
      const shown = ids.length > MAX_SHOWN ? [...ids.slice(0, MAX_SHOWN), '...'] : ids;
      printStderr(`${heading}: ${shown.join(', ')}`);
    }
    return task;
  },
  line: (task) => `${task.id}  ${colorizeState(task.state)}`,
};

export const command = (): Command =>
  createBulkCommand(RETRY)
    .option(
      '--dependents',
      "also rerun the tasks outside the task's workflow that ended because of it, and the tasks that succeeded after it because its failure was allowed",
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
      'continue a workflow although a member with ranAndFailed or always has run after the failure. The members that have succeeded do not run again, even if that member has undone their work',
    )
    .hook('preAction', (retry) => {
      if (retry.opts()['fresh'] === true)
        printStderr(
          'warning: with --fresh all steps run again with new idempotency keys, so their effects, such as payments, repeat',
        );
    });
