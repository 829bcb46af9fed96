/**
 * The routes for workflows and arrays. Each is stored as a task of the kind `workflow`, which is
 * called the owner here. The tasks that belong to the workflow are its members.
 */

import {
  ChildGoneError,
  listChildFailures,
  listChildResults,
} from '../../../../cluster/queries/steps/history.ts';
import { findRunBeforeRetry } from '../../../../cluster/queries/workflows/runs.ts';
import {
  countActiveMembers,
  getCountedState,
  listMembers,
  listResults,
  memberView,
  workflowView,
} from '../../../../cluster/queries/workflows/workflows.ts';
import { isRetrying } from '../../../../cluster/state/queues/retrying.ts';
import { findDenial } from '../../../../model/access/permissions.ts';
import { scopeOf } from '../../../../model/access/scope.ts';
import { toWallTime } from '../../../../model/dates.ts';
import { taskId } from '../../../../model/ids.ts';
import type { Task } from '../../../../model/task.ts';
import { readValue } from '../../../../model/tasks/payload.ts';
import { MAX_WORKFLOW_BYTES, workflowOf } from '../../../../model/workflow.ts';
import { getCombination } from '../../../../model/workflow-parameters.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { WorkflowView } from '../../../../protocol/schemas/workflows.ts';
import { findPendingReason } from '../../../../scheduler/explain/pending-reason.ts';
import type { Clock } from '../../../../shared/clock.ts';
import { tooManyCalls } from '../../../shared/errors.ts';
import { measureView } from '../../../shared/page-size.ts';
import { type Caller, requireOwnNode } from '../../../shared/roles.ts';
import { TaskIds } from '../../../tasks/ids.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { implement } from '../../api.ts';
import { formatCursor, parseCursor, parsePosition } from '../cursors.ts';
import { requireAttempt } from '../nodes/workers.ts';
import type { HandlersOptions } from '../options.ts';
import { DEFAULT_PAGE_SIZE, findVisibleTask, untilConsistent } from '../read-consistency.ts';
import { taskFilter } from '../tasks/filter.ts';
import { createListSource, readTaskPage } from '../tasks/list.ts';
import { hasEmptyLog } from '../tasks/log-chunks.ts';
import { submitSpec } from '../tasks/submit.ts';
import { previewFailure } from './failure-preview.ts';
import { WorkflowGraphs } from './graphs.ts';
import { locateRejection, toWorkflowSpec } from './spec.ts';

const MAX_RESULTS = 1000;
const MAX_PAGE_BYTES = 1 << 20;
/** Each task of a page may be in another record on disk. */
const MAX_PAGE_MS = 20;

type MemberFilter = (task: Task | null, view: ReturnType<typeof memberView>) => boolean;

const matchesState = (state: string, wanted: string): boolean =>
  wanted === 'unfinished' ? state === 'pending' || state === 'running' : state === wanted;

export function workflowHandlers(options: HandlersOptions) {
  const { replica, config, clock, random } = options;
  const deps = { replica, maxTaskBytes: config.limits.maxTaskBytes };
  const listSource = createListSource(replica, clock);
  let ids: TaskIds | undefined;
  const createReader = () => ({ state: replica.state, lookup: replica.finished });

  const getPendingReason = (member: Task | null) => {
    if (member === null || member.options.kind === 'workflow') return null;
    const scheduler = replica.leadership?.placement.scheduler ?? null;
    return findPendingReason(replica.state, member.id, replica.clusterMs(), scheduler);
  };

  const graphs = new WorkflowGraphs({
    getPendingReason,
    clock,
    createReader,
    yieldLoop: listSource.yieldLoop,
    now: () => toWallTime(replica.state.clockSegments, replica.clusterMs()),
  });

  const findWorkflow = (id: string, caller: Caller | null): Task | null => {
    const task = findVisibleTask(replica, id, caller);
    return task?.options.kind === 'workflow' ? task : null;
  };
  const requireWorkflow = (id: string, caller: Caller | null): Task => {
    const task = findWorkflow(id, caller);
    if (task !== null) return task;
    throw new QuorateError(
      'workflowNotFound',
      `there is no workflow or array ${id}: it was never submitted, or was deleted after its retention`,
    );
  };
  const toView = (task: Task, active = countActiveMembers(replica.state)) =>
    workflowView(replica.state, task, active) as WorkflowView;

  /** Returns a function that tells whether the member with a given index belongs to the stage. */
  async function selectStage(owner: Task, stage: string | undefined) {
    if (stage === undefined) return () => true;

    const { graph, stageIndexes } = await graphs.get(owner);
    const wanted = graph.stages.findIndex(({ id }) => id === stage);
    // An array has no `stageIndexes`, because all its elements are in stage 0.
    if (wanted >= 0) return (index: number) => (stageIndexes[index] ?? 0) === wanted;
    throw new QuorateError(
      'invalidRequest',
      `workflow ${owner.id} has no stage ${stage}: take the id of a stage from its graph`,
    );
  }

  /** Returns a function that tells whether a member counts as being in the wanted state. */
  function selectState(wanted: string | undefined): MemberFilter {
    if (wanted === undefined) return () => true;

    const { state } = replica;
    const active = countActiveMembers(state);
    return (task, view) => matchesState(getCountedState(state, task, view, active), wanted);
  }

  return implement({
    submitWorkflow: async ({ body: { callerId, ...body } }, { caller = null }) => {
      ids ??= new TaskIds(clock, random);
      const id = body.id === undefined ? ids.next() : taskId(body.id);
      const limits = { id, maxBytes: MAX_WORKFLOW_BYTES };
      const { spec, bytes } = await toWorkflowSpec(deps, body, limits, caller);
      const submitted = await submitSpec(replica, spec, bytes, callerId).catch((error: unknown) => {
        throw locateRejection(id, body, error);
      });

      const { existing, isCreator } = submitted;
      // With `onConflict: 'ignore'`, the id may be that of the workflow that holds the unique key.
      return {
        ...toView(requireWorkflow(submitted.id, caller)),
        existing,
        ...(isCreator && { isCreator }),
      };
    },

    listWorkflows: async (
      { query: { cursor, limit, consistency, state, omitChildren = false, ...rest } },
      { caller },
    ) => {
      await untilConsistent(replica, consistency);

      const { clockSegments, queuedSeq } = replica.state;
      // The task of a workflow is pending until its end.
      const isPending = state === 'running' || state === 'unfinished';
      const taskState = state && { state: isPending ? ('pending' as const) : state };
      const filter = taskFilter(
        { ...rest, ...taskState, kind: 'workflow' },
        clockSegments,
        scopeOf(caller),
      );
      const { tasks, next } = await readTaskPage(
        listSource,
        { filter: { ...filter, omitChildren }, limit: limit ?? DEFAULT_PAGE_SIZE, order: 'newest' },
        parseCursor(replica, cursor),
        queuedSeq,
      );

      const active = countActiveMembers(replica.state);
      return {
        workflows: tasks
          .flatMap(({ id }) => findWorkflow(id, caller) ?? [])
          .map((task) => toView(task, active))
          .filter((view) => state === undefined || matchesState(view.state, state)),
        cursor: formatCursor(replica, next),
      };
    },

    getWorkflow: async ({ params: { id }, query }, { caller, signal }) => {
      await untilConsistent(replica, query.consistency);
      const waitMs = requireDuration('wait', query.wait);
      const { finished } = replica.waiters;
      if (requireWorkflow(id, caller).status.state === 'pending' && waitMs > 0) {
        if (finished.full) throw tooManyCalls('too many calls wait here: ask without wait');
        await finished.wait(taskId(id), waitMs, signal);
        if (replica.isReplacing) await replica.read();
      }

      const task = requireWorkflow(id, caller);
      return { ...toView(task), canChange: findDenial(caller ?? null, task) === null };
    },

    getWorkflowGraph: async ({ params, query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      return (await graphs.get(requireWorkflow(params.id, caller))).graph;
    },

    listWorkflowTasks: async ({ params, query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      const owner = requireWorkflow(params.id, caller);
      const isInStage = await selectStage(owner, query.stage);

      const { state } = replica;
      const { array, matrix, inputs, template } = workflowOf(owner) ?? {};
      const first = Math.max(0, (query.fromIndex ?? 0) - (array?.from ?? 0));
      const [from = first] = parsePosition(parseCursor(replica, query.cursor));
      // The input of a handler is part of its own task.
      const texts = template?.run.type === 'handler' ? undefined : inputs;
      const isInState = selectState(query.state);
      const reader = createReader();
      const { views, next } = takePage(
        clock,
        listMembers(reader, owner, from),
        query.limit ?? DEFAULT_PAGE_SIZE,
        ({ index, id, task }) => {
          if (!isInStage(index)) return null;
          const view = memberView(state, id, task);
          if (!isInState(task, view)) return null;

          const pendingReason = getPendingReason(task);
          const beforeRetry = findRunBeforeRetry(reader, task);
          return {
            ...view,
            ...previewFailure(replica, task),
            ...(beforeRetry && { beforeRetry }),
            ...(pendingReason && { pendingReason }),
            ...(isRetrying(state, id) && { retrying: true as const }),
            ...(task !== null && hasEmptyLog(task) && { hasEmptyLog: true as const }),
            ...(texts && { input: texts[index] as string }),
            ...(matrix && { matrix: getCombination(matrix, index) }),
          };
        },
      );
      return { tasks: views, cursor: formatCursor(replica, next && String(next.index)) };
    },

    // A worker calls this for a task that it runs. It gets the results of the task's dependencies,
    // or else the results (`children`) or failures (`failedChildren`) of one call that started
    // children.
    listResults: async ({ params, query }, { caller }) => {
      requireOwnNode(caller, params.id);
      if (replica.leadership === null) await replica.read('worker');
      const task = requireAttempt(replica, params.id, query, caller);
      const position = parsePosition(query.cursor ?? null);

      if (query.failedChildren !== undefined) {
        const children = requireChildren(
          listChildFailures(createReader(), task, query.failedChildren, position),
        );
        const { views, next } = takePage(clock, children, MAX_RESULTS, ({ result }) => result);
        return {
          results: views,
          failedChildren: query.failedChildren,
          cursor: next?.position.join('.') ?? null,
        };
      }

      const results =
        query.children === undefined
          ? listResults(createReader(), task, position)
          : requireChildren(listChildResults(createReader(), task, query.children, position));
      const { views, next } = takePage(
        clock,
        results,
        MAX_RESULTS,
        ({ result: { payload, dateRuns, ...result } }) =>
          payload === undefined
            ? result
            : {
                ...result,
                payload: readValue(payload, replica.readPayload),
                ...(query.dates && dateRuns && { dateRuns }),
              },
      );
      return { results: views, cursor: next?.position.join('.') ?? null };
    },
  });
}

/** A worker takes this code as final, and fails the attempt. */
function* requireChildren<Item>(children: Iterable<Item>): Generator<Item> {
  try {
    yield* children;
  } catch (error) {
    if (error instanceof ChildGoneError)
      throw new QuorateError('dependencyNotFound', error.message);
    throw error;
  }
}

/**
 * Returns the views of the first items, and the item with which the next page begins. `toView`
 * returns null to leave one out.
 */
function takePage<Item, View>(
  clock: Clock,
  items: Iterable<Item>,
  limit: number,
  toView: (item: Item) => View | null,
) {
  const deadline = clock.nowMs() + MAX_PAGE_MS;
  const views: View[] = [];
  let bytes = 0;
  let seen = 0;

  for (const item of items) {
    const isLate = seen > 0 && clock.nowMs() > deadline;
    const isFull = views.length >= limit || bytes >= MAX_PAGE_BYTES;
    if (isFull || isLate) return { views, next: item };

    seen++;
    const view = toView(item);
    if (view === null) continue;
    views.push(view);
    bytes += measureView(view);
  }
  return { views, next: null };
}
