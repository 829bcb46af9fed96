/** The routes that show queues, change their settings, and pause them. */

import { listQueueNames } from '../../../../cluster/queries/queues/queues.ts';
import { inScope, type Scope, scopeOf } from '../../../../model/access/scope.ts';
import type { Command } from '../../../../model/command.ts';
import { toWallTime } from '../../../../model/dates.ts';
import { taskId } from '../../../../model/ids.ts';
import { QUEUE_CHANGES } from '../../../../model/options/queue.ts';
import { fieldError } from '../../../../protocol/errors.ts';
import type { BodyOf } from '../../../../protocol/http.ts';
import type { PausesResponse } from '../../../../protocol/schemas/cluster.ts';
import { findStarvation } from '../../../leadership/queues/starvation.ts';
import type { Replica } from '../../../replica/replica.ts';
import { MAX_TEXT_DEPTH, measureJson } from '../../../shared/json-size.ts';
import { requireQueueInScope } from '../../../shared/roles.ts';
import { listPauses } from '../../../summaries/pauses.ts';
import { rankQueues } from '../../../summaries/queues.ts';
import { describeSharers, listSharers, withSharedLimit } from '../../../summaries/shared-limits.ts';
import { parseOptions } from '../../../tasks/options.ts';
import { type ApiHandlers, type CallContext, implement } from '../../api.ts';
import { formatCursor, invalidCursor, parseNameCursor } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOrThrow } from '../propose.ts';
import { DEFAULT_PAGE_SIZE, requireLeadership, untilConsistent } from '../read-consistency.ts';
import { identifyCall } from '../repeated-calls.ts';
import { requireRightToPauseCluster, requireRightToSettings } from './control.ts';

const CURSOR_PREFIX = 'q:';

export function queueHandlers({ replica }: HandlersOptions) {
  const getView = (name: string, scope: Scope) =>
    withSharedLimit(replica, requireLeadership(replica).describeQueue(name), scope);

  const change = async (command: Command & { readonly name: string }, { caller }: CallContext) => {
    // Get the leadership before proposing, so that losing it cannot fail a committed change.
    const leadership = requireLeadership(replica);
    await proposeOrThrow(replica, command, caller, measureJson(command, MAX_TEXT_DEPTH));
    return withSharedLimit(replica, leadership.describeQueue(command.name), scopeOf(caller));
  };

  const upsert =
    ({ merge }: { merge: boolean }): ApiHandlers['upsertQueue'] =>
    async ({ params: { id: name }, body }, context) => {
      requireRightToSettings(context.caller, body);
      const settings = parseOptions(replica, QUEUE_CHANGES, body);
      return change({ type: 'upsertQueue', name, settings, merge }, context);
    };

  return implement({
    listQueues: async ({ query }, { caller }) => {
      await replica.read();
      const { order, cursor, limit = DEFAULT_PAGE_SIZE } = query;
      const { state } = replica;
      const describe = (name: string) => getView(name, scopeOf(caller));
      if (order === 'urgency') {
        if (cursor !== undefined) throw invalidCursor(cursor);
        const { first } = rankQueues(replica, scopeOf(caller), limit);
        return { queues: first.map(describe), cursor: null, revision: state.revision };
      }

      const after = parseNameCursor(replica, cursor, CURSOR_PREFIX);
      const names = listQueueNames(state).filter(
        (name) => name > after && inScope(scopeOf(caller), name),
      );

      const page = names.slice(0, limit);
      const next = page.length < names.length ? CURSOR_PREFIX + page.at(-1) : null;
      return {
        queues: page.map(describe),
        cursor: formatCursor(replica, next),
        revision: state.revision,
      };
    },

    getQueue: async ({ params }, { caller }) => {
      requireQueueInScope(caller, params.id);
      await replica.read();

      const sharers = listSharers(replica.state.queues.byName.get(params.id), scopeOf(caller));
      const describe = (name: string) => getView(name, scopeOf(caller));
      const view = {
        ...describe(params.id),
        ...(sharers.length > 0 && {
          sharers: sharers.map(({ name }) => name).sort(),
          sharerFigures: describeSharers(replica, sharers, describe),
        }),
        slowest: listSlowest(replica, params.id),
      };
      const starvedBy = findStarvation(replica.state, view, scopeOf(caller));
      if (starvedBy === null || view.bottleneck == null) return view;
      return { ...view, bottleneck: { ...view.bottleneck, starvedBy } };
    },

    getQueueHistory: async ({ params, query: { range = '1h' } }, { caller }) => {
      requireQueueInScope(caller, params.id);
      await replica.read();
      const nowMs = requireLeadership(replica).time.nowMs();
      return replica.recorder.readHistory(replica.state, params.id, range, nowMs);
    },

    getThroughput: async ({ query: { queue, range = '1h', consistency } }, { caller }) => {
      if (queue !== undefined) requireQueueInScope(caller, queue);
      await untilConsistent(replica, consistency);
      const scope = queue === undefined ? scopeOf(caller) : [queue];
      return replica.recorder.readThroughput(replica.state, scope, range, replica.clusterMs());
    },

    upsertQueue: upsert({ merge: false }),
    updateQueue: upsert({ merge: true }),
    resetQueue: ({ params }, context) => change({ type: 'resetQueue', name: params.id }, context),
  });
}

const listSlowest = (replica: Replica, name: string) =>
  replica.recorder.queueTimes.listSlowest(name, replica.clusterMs()).map((task) => ({
    ...task,
    finishedAt: toWallTime(replica.state.clockSegments, task.finishedAt),
  }));

/**
 * Pauses and resumes a queue, or the whole cluster if no queue is named. A resume with `after`
 * continues only the group that has halted at that failed task.
 */
export function pauseHandlers({ replica }: HandlersOptions) {
  const change = async (
    type: 'pause' | 'resume',
    { queue, after }: BodyOf<'resume'>,
    context: CallContext,
  ): Promise<PausesResponse> => {
    if (after !== undefined && queue === undefined)
      throw fieldError(['queue'], 'is required with after');
    const haltedTask = after !== undefined && { after: taskId(after) };
    const { caller } = context;
    if (queue === undefined) requireRightToPauseCluster(caller);

    const call = identifyCall(context, `${type} ${queue ?? ''}`);
    const command = { type, queue: queue ?? null, ...haltedTask, ...(call && { call }) };
    await proposeOrThrow(replica, command, caller);
    return { paused: listPauses(replica.state, scopeOf(caller)) };
  };

  return implement({
    pause: ({ body }, context) => change('pause', body, context),
    resume: ({ body }, context) => change('resume', body, context),
  });
}
