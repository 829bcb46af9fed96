/** The routes that submit, read and change tasks. bulk/ changes many tasks by a filter. */

import { listUnusedSignals } from '../../../../cluster/queries/steps/history.ts';
import { checkpointViews } from '../../../../cluster/queries/steps/views.ts';
import { taskBytes } from '../../../../cluster/state/sizes.ts';
import { canSee, inScope, scopeOf } from '../../../../model/access/scope.ts';
import type { Command } from '../../../../model/command.ts';
import { taskId as toTaskId } from '../../../../model/ids.ts';
import { MAX_HISTORY_BYTES } from '../../../../model/steps/history.ts';
import { isLongName, LONG_NAME_TOO_EARLY } from '../../../../model/steps/names.ts';
import type { Task } from '../../../../model/task.ts';
import type { WallTime } from '../../../../model/time.ts';
import { hasRule } from '../../../../model/versions.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { SubmitResult } from '../../../../protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../../protocol/schemas/tasks.ts';
import { explain } from '../../../../scheduler/explain/explain.ts';
import type { Replica } from '../../../replica/replica.ts';
import { tooManyCalls } from '../../../shared/errors.ts';
import { weighPackReads } from '../../../shared/pack-reads.ts';
import { measureValue } from '../../../shared/value-size.ts';
import { toDate } from '../../../summaries/services.ts';
import { refuseGatedZstd, shouldOfferZstd } from '../../../tasks/compression.ts';
import { TaskIds } from '../../../tasks/ids.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { type CallContext, implement } from '../../api.ts';
import { formatCursor, parseCursor, parsePosition } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeForRevision, proposeOne, proposeOrThrow, requireSuccess } from '../propose.ts';
import { DEFAULT_PAGE_SIZE, requireTask, untilConsistent } from '../read-consistency.ts';
import { findRecordedCall, identifyCall } from '../repeated-calls.ts';
import { rerunTask } from '../run-again/copy.ts';
import { retryHandlers } from '../run-again/retry-by-id.ts';
import { toCancelReason } from './cancel-reason.ts';
import { countHandlers } from './count.ts';
import { taskFilter } from './filter.ts';
import { createListSource, readTaskPage, type TaskPageOptions } from './list.ts';
import { awaitResults, submitOne } from './submit.ts';
import { submitMany } from './submit-many.ts';
import { checkUpdatable, parseUpdate } from './update.ts';
import { createWaitTest, endsWait, readTaskView, toTaskView } from './view.ts';

const MAX_CHECKPOINT_ROWS = 1000;
const NON_BASE64_CHARACTER = /[^\w+/=\r\n-]/;

/** `2026-12-24 17:00:00` */
const formatTime = (at: WallTime): string =>
  new Date(at).toISOString().slice(0, 19).replace('T', ' ');

export const taskHandlers = (options: HandlersOptions) => ({
  ...submitHandlers(options),
  ...readHandlers(options),
  ...countHandlers(options),
  ...changeHandlers(options),
  ...retryHandlers(options),
  ...stepHandlers(options),
});

const getView = (replica: Replica, caller: CallContext['caller'], id: string): TaskView =>
  readTaskView(replica, caller, requireTask(replica, id, caller));

function submitHandlers({ replica, config, clock, random }: HandlersOptions) {
  const submitDeps = {
    replica,
    ids: new TaskIds(clock, random),
    maxTaskBytes: config.limits.maxTaskBytes,
  };

  return implement({
    submitTask: async ({ query, body }, context) => {
      const waitMs = requireDuration('wait', query.wait);
      const results: [SubmitResult] = [await submitOne(submitDeps, body, context.caller ?? null)];
      if (waitMs > 0) await awaitResults(replica, results, waitMs, context);
      return results[0];
    },

    submitTasks: async ({ query, body }, context) => {
      const waitMs = requireDuration('wait', query.wait);
      refuseGatedZstd(replica.state, body);
      const results = await submitMany(submitDeps, body, context.caller ?? null);
      if (waitMs > 0) await awaitResults(replica, results, waitMs, context);
      return shouldOfferZstd(replica.state, body) ? { results, acceptsZstd: true } : { results };
    },

    rerunTask: ({ params, body }, { caller }) => rerunTask(submitDeps, params.id, body, caller),
  });
}

function readHandlers({ replica, clock }: HandlersOptions) {
  const listSource = createListSource(replica, clock);

  return implement({
    listTasks: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      // This marks the latest submit or retry, so all tasks up to it are on disk after the flush.
      const { queuedSeq } = replica.state;
      // A page's order comes from disk, so flush first. A stale list can miss the newest tasks.
      if (query.consistency !== 'stale') {
        await replica.flush();
        // One flush can release many waiting lists, so yield to keep them from all running at once.
        await listSource.yieldLoop();
      }

      const accepts = createWaitTest(replica, query);
      const pageOptions: TaskPageOptions = {
        filter: taskFilter(query, replica.state.clockSegments, scopeOf(caller)),
        ...(accepts && { accepts }),
        onlyUnfinished: query.state === 'unfinished',
        fingerprint: query.fingerprint,
        limit: query.limit ?? DEFAULT_PAGE_SIZE,
        order: query.order ?? null,
      };
      const { tasks, next, lastScannedAt } = await readTaskPage(
        listSource,
        pageOptions,
        parseCursor(replica, query.cursor),
        queuedSeq,
      );

      const { revision } = replica.state;
      return {
        tasks: tasks.map((task) => toTaskView(replica, caller, task)),
        cursor: formatCursor(replica, next),
        lastScannedAt: lastScannedAt === null ? null : toDate(replica, lastScannedAt),
        revision,
      };
    },

    getTask: async ({ params, query }, context) => {
      await untilConsistent(replica, query.consistency);
      const task = requireTask(replica, params.id, context.caller);
      const waitMs = requireDuration('wait', query.wait);
      const { progressAfter } = query;
      if (waitMs === 0 || endsWait(task, progressAfter))
        return readTaskView(replica, context.caller, task);

      const waiters = replica.waiters[progressAfter === undefined ? 'finished' : 'progress'];
      if (waiters.full)
        throw tooManyCalls(
          `${waiters.size} calls are waiting for tasks here already: ask again without wait`,
        );

      // There is no await between requireTask() and wait(), so no change is missed.
      await waiters.wait(toTaskId(params.id), waitMs, context.signal);
      // One log entry can end thousands of waits, so take turns in the work queue.
      await replica.work.yield('request');
      // If a snapshot is replacing the state, wait until that is over.
      if (replica.isReplacing) await replica.read();
      return getView(replica, context.caller, params.id);
    },

    explainTask: async ({ params }, { caller }) => {
      await replica.read();
      return explainTask(replica, requireTask(replica, params.id, caller), caller);
    },
  });
}

function explainTask(replica: Replica, task: Task, caller: CallContext['caller']) {
  // If leadership has moved meanwhile, the state is current but connections are unknown.
  const { leadership, state, recorder } = replica;

  const getRecentWaits = (queue: string) => {
    const { started, meanWaitMs, maxWaitMs } = recorder.summarize(queue, replica.clusterMs());
    if (meanWaitMs === null || maxWaitMs === null) return null;
    return { count: started, meanMs: meanWaitMs, maxMs: maxWaitMs };
  };

  return explain(state, task, {
    nowMs: replica.clusterMs(),
    scheduler: leadership?.placement.scheduler ?? null,
    getRecentWaits,
    canSee: (queue) => inScope(scopeOf(caller), queue),
    listUnusedSignals: (receiver) =>
      listUnusedSignals({ state, lookup: replica.finished }, receiver),
    time: (at) => `${formatTime(toDate(replica, at))} UTC`,
  });
}

function changeHandlers({ replica }: HandlersOptions) {
  return implement({
    cancelTask: async ({ params, body }, context) => {
      const { caller } = context;
      // A second cancel of a saga can begin an undoing that the first has left outstanding. So a
      // repeat must be recognized, but only a task with a history is worth a record of the call.
      const call = identifyCall(context, `cancel ${params.id}`);
      if (findRecordedCall(replica, call)) return getView(replica, caller, params.id);

      // The task's size counts for this proposal, because a cancel writes it again as a finished
      // task.
      const task = replica.state.tasks.get(toTaskId(params.id));
      const command: Command = {
        type: 'cancel',
        taskId: toTaskId(params.id),
        reason: toCancelReason(body.reason),
        ...(body.force === true && { force: true }),
        ...(body.unlessJoined && { unlessJoined: true }),
        ...(call && task?.status.history && { call }),
      };
      const bytes = task && taskBytes(task) + weighPackReads(replica.state)(task.id);
      const outcome = await proposeOne(replica, command, caller, bytes);

      const isRepeat = outcome.code === 'taskFinished' && outcome.state === 'cancelled';
      // With `unlessJoined`, a task that another caller has also submitted is not cancelled.
      const isLeftToOthers = outcome.code === 'stale';
      if (!isRepeat && !isLeftToOthers) requireSuccess(outcome, { replica, command, caller });
      return getView(replica, caller, params.id);
    },

    updateTask: async ({ params: { id }, body }, { caller }) => {
      const toCommand = parseUpdate(replica, body);
      const task = replica.state.tasks.get(toTaskId(id));
      const refusal = task && canSee(scopeOf(caller), task) ? checkUpdatable(task) : null;
      if (refusal !== null) throw refusal;

      const command = toCommand(toTaskId(id));
      await proposeOrThrow(replica, command, caller, task && taskBytes(task));
      return getView(replica, caller, id);
    },
  });
}

/** The routes for the signals, sleeps and checkpoints of handlers that use steps. */
function stepHandlers({ replica, config }: HandlersOptions) {
  return implement({
    signalTask: async ({ params, body: { name, requestId, ...given } }, { caller }) => {
      if (isLongName(name) && !hasRule(replica.state, 'longStepNames'))
        throw new QuorateError('upgradeUnfinished', LONG_NAME_TOO_EARLY);

      const maxBytes = Math.min(config.limits.maxTaskBytes, MAX_HISTORY_BYTES);
      const measured = measureValue(given, maxBytes);
      if (measured.code === 'invalidRequest') throw fieldError(['value'], `it ${measured.reason}`);
      if (measured.code !== 'ok')
        throw new QuorateError(measured.code, `the signal ${measured.reason}`);
      if (typeof given.payload === 'object' && NON_BASE64_CHARACTER.test(given.payload.data))
        throw fieldError(['payload', 'data'], 'it is not base64');

      const { payload, bytes } = measured;
      const command: Command = {
        type: 'signal',
        taskId: toTaskId(params.id),
        name,
        payload,
        ...(requestId !== undefined && { requestId }),
      };
      return proposeForRevision(replica, command, caller, bytes);
    },

    wakeTask: async ({ params, body: { name } }, { caller }) => {
      const command: Command = { type: 'wake', taskId: toTaskId(params.id), name };
      return proposeForRevision(replica, command, caller);
    },

    listCheckpoints: async (
      { params, query: { limit = MAX_CHECKPOINT_ROWS, cursor = null } },
      { caller },
    ) => {
      await replica.read();
      const reader = { state: replica.state, lookup: replica.finished };
      const task = requireTask(replica, params.id, caller);
      const { next, ...page } = checkpointViews(reader, task, limit, parsePosition(cursor));
      return { ...page, cursor: next?.join('.') ?? null };
    },
  });
}
