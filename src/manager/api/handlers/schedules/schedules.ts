/** The routes that show and change schedules. spec.ts validates their definitions. */

import { scheduledTaskView } from '../../../../cluster/queries/views.ts';
import { findDenial } from '../../../../model/access/permissions.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import type { CommandOf, ManifestPart, Rejection } from '../../../../model/command.ts';
import { toWallTime } from '../../../../model/dates.ts';
import { scheduleId, type TaskId } from '../../../../model/ids.ts';
import { isFailing, RUN_ID_LENGTH, type Schedule } from '../../../../model/schedule.ts';
import { workflowOf } from '../../../../model/workflow.ts';
import { fieldError } from '../../../../protocol/errors.ts';
import type { ScheduleBody, ScheduleView } from '../../../../protocol/schemas/schedules.ts';
import { randomString } from '../../../../shared/random.ts';
import type { Replica } from '../../../replica/replica.ts';
import { upcoming } from '../../../schedules/trigger.ts';
import { createWriterCheck } from '../../../services/volume-writers.ts';
import { scheduleNotFound } from '../../../shared/errors.ts';
import { takePage } from '../../../shared/page-size.ts';
import { type Caller, redactFor } from '../../../shared/roles.ts';
import { createMountCheck } from '../../../tasks/mount-writers.ts';
import { implement } from '../../api.ts';
import { formatCursor, parseNameCursor } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { COMMAND_BYTES, proposeForRevision, proposeOne, proposeOrThrow } from '../propose.ts';
import { DEFAULT_PAGE_SIZE, untilConsistent } from '../read-consistency.ts';
import { toError } from '../rejections.ts';
import { locateInSchedule, parseSchedule, toUpsertCommand } from './spec.ts';

/** How many due times are shown for a single schedule. */
const UPCOMING_COUNT = 5;
const UPCOMING_COUNT_IN_LIST = 1;
/** An upsert is repeated if the schedule was removed meanwhile. */
const MAX_TRIES = 5;
const CURSOR_PREFIX = 's:';

export function scheduleHandlers(options: HandlersOptions) {
  const { replica, random } = options;
  const requireSchedule = (id: string, caller: Caller | null): Schedule => {
    const schedule = replica.state.schedules.get(scheduleId(id));
    if (schedule === undefined || !canSee(scopeOf(caller), schedule.task))
      throw scheduleNotFound(id);
    return schedule;
  };

  const getView = (id: string, caller: Caller | null): ScheduleView =>
    toView(replica, requireSchedule(id, caller), UPCOMING_COUNT, caller);

  return implement({
    listSchedules: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);

      const limit = query.limit ?? DEFAULT_PAGE_SIZE;
      const { schedules: all } = replica.state;
      const candidates = query.failing === undefined ? all.values() : all.failing;
      const visible = [...candidates].filter(({ task }) => canSee(scopeOf(caller), task));
      const afterId = parseNameCursor(replica, query.cursor, CURSOR_PREFIX);
      // One extra schedule shows whether there is another page.
      const found = firstAfter(visible, afterId, limit + 1);

      const schedules = takePage(found, limit, (schedule) =>
        toView(replica, schedule, UPCOMING_COUNT_IN_LIST, caller),
      );
      const hasMore = found.length > schedules.length;
      const next = hasMore ? `${CURSOR_PREFIX}${schedules.at(-1)?.id}` : null;
      return { schedules, cursor: formatCursor(replica, next), revision: replica.state.revision };
    },

    getSchedule: async ({ params, query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      return getView(params.id, caller);
    },

    upsertSchedule: async ({ body }, { caller = null }) => {
      const { schedule, bytes } = await parseSchedule(options, body, caller);
      for (let tries = 1; ; tries++) {
        // The command depends on the current state.
        const command = toUpsertCommand(replica, schedule);
        checkWriters(replica, command, body, caller);

        const outcome = await proposeOne(replica, command, caller, bytes + COMMAND_BYTES);
        if (outcome.code === 'stale' && tries < MAX_TRIES) continue;
        if (outcome.code === 'ok') return getView(body.id, caller);
        throw locateInSchedule(body, toError(outcome as Rejection, { replica, command, caller }));
      }
    },

    removeSchedule: ({ params }, { caller }) =>
      proposeForRevision(replica, { type: 'removeSchedule', id: scheduleId(params.id) }, caller),

    pauseSchedule: async ({ params }, { caller }) => {
      await proposeOrThrow(replica, { type: 'pauseSchedule', id: scheduleId(params.id) }, caller);
      return getView(params.id, caller);
    },

    resumeSchedule: async ({ params }, { caller = null }) => {
      await proposeOrThrow(replica, { type: 'resumeSchedule', id: scheduleId(params.id) }, caller);
      return getView(params.id, caller);
    },

    triggerSchedule: async ({ params, body }, { caller }) => {
      const id = scheduleId(params.id);
      const taskId = `${id}:manual-${body.runId ?? randomString(random, RUN_ID_LENGTH)}` as TaskId;
      const outcome = await proposeOrThrow(
        replica,
        { type: 'triggerSchedule', id, taskId },
        caller,
      );
      const existing = outcome.code === 'existing';
      return { id: existing ? outcome.taskId : taskId, existing };
    },
  });
}

/** Throws if the runs would write to a volume or mount that a service writes to. */
function checkWriters(
  replica: Replica,
  command: CommandOf<'upsertSchedule'>,
  body: ScheduleBody,
  caller: Caller | null,
): void {
  const otherChanges: ManifestPart[] = [];
  const conflict =
    createWriterCheck(replica.state, otherChanges, scopeOf(caller))(command) ??
    createMountCheck(replica.state, otherChanges, scopeOf(caller))(command);
  if (conflict !== null)
    throw fieldError([body.workflow ? 'workflow' : 'task'], conflict, 'schedule', 'volumeConflict');
}

function toView(
  { state: { clockSegments }, readPayload }: Replica,
  schedule: Schedule,
  upcomingCount: number,
  caller: Caller | null,
): ScheduleView {
  const { id, trigger, overlap, catchUp, paused, createdAt, revision, task } = schedule;
  const { lastDueAt, lastSucceededAt, lastTaskId, submitted, skipped, missedRuns } = schedule;
  const members = workflowOf(task)?.members;
  // An interval is measured in cluster time, whereas the other triggers already have dates.
  const dueDate = (ms: number): number =>
    trigger.type === 'every' ? toWallTime(clockSegments, ms) : ms;
  return {
    id,
    ...(task.options.application !== '' && { application: task.options.application }),
    cron: trigger.type === 'cron' ? trigger.pattern : null,
    timeZone: trigger.type === 'cron' ? trigger.timeZone : null,
    every: trigger.type === 'every' ? trigger.everyMs : null,
    at: trigger.type === 'once' ? trigger.at : null,
    overlap,
    catchUp,
    startWithin: schedule.startWithin || null,
    paused,
    canChange: findDenial(caller ?? null, task) === null,
    failing: isFailing(schedule),
    lastSucceededAt: lastSucceededAt === null ? null : toWallTime(clockSegments, lastSucceededAt),
    recentOutcomes: [...schedule.recentOutcomes],
    waitingRuns: schedule.waitingRuns.length,
    next: upcoming(schedule, upcomingCount).map(dueDate),
    lastDueAt: lastDueAt === null ? null : dueDate(lastDueAt),
    lastTaskId,
    submitted,
    skipped,
    missedRuns,
    createdAt: toWallTime(clockSegments, createdAt),
    revision,
    // The member `build` of a stored workflow has the id `:build`.
    ...(members && { workflow: { tasks: members.map((member) => member.id.slice(1)) } }),
    task: redactFor(caller, scheduledTaskView(task, readPayload)) as ScheduleView['task'],
  };
}

/** The `count` lowest ids after `after`, sorted. PERF: does not sort all schedules. */
function firstAfter(all: Iterable<Schedule>, after: string, count: number): Schedule[] {
  const found: Schedule[] = [];
  const keepLowest = (): void => {
    found.sort((a, b) => (a.id < b.id ? -1 : 1)).splice(count);
  };

  for (const schedule of all) {
    if (schedule.id <= after) continue;
    found.push(schedule);
    if (found.length >= 2 * count + 100) keepLowest();
  }
  keepLowest();
  return found;
}
