import { sameJson } from '../../../cluster/codec/json.js';
import { scheduledTaskView } from '../../../cluster/queries/views.js';
import type { Command, Outcome } from '../../../model/command.js';
import { type ScheduleId, scheduleId, type TaskId } from '../../../model/ids.js';
import { toWallTime, type ClockSegment } from '../../../model/dates.js';
import { toTriggerTime, type Schedule, type Trigger } from '../../../model/schedule.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { ScheduleBody, ScheduleView } from '../../../protocol/schedule-schemas.js';
import type { TaskRequest } from '../../../protocol/schemas.js';
import { TriggerError } from '../../cron/next-run.js';
import { nextOccurrence, upcoming } from '../../cron/trigger.js';
import type { Replica } from '../../replica/replica.js';
import { type Caller, shownTo } from '../access/roles.js';
import type { Handlers } from '../api.js';
import { cursorAt, madeUp, placeOf } from './cursors.js';
import type { HandlersOptions } from './options.js';
import { requireDuration, TIME_TEXT, timeMs } from './task-options.js';
import { proposeOne, unexpected } from './outcomes.js';
import { untilConsistent, leadershipOf, PAGE_DEFAULT } from './reads.js';
import { scheduleNotFound, stateFullError } from './errors.js';
import { checked, specOf } from './submit.js';

type ScheduleHandlers = Pick<
  Handlers,
  | 'listSchedules'
  | 'getSchedule'
  | 'upsertSchedule'
  | 'removeSchedule'
  | 'pauseSchedule'
  | 'resumeSchedule'
>;
type Ok = Extract<Outcome, { code: 'ok' }>;

/** How many due times are shown for a single schedule. */
const NEXT_SHOWN = 5;
const EVERY_LEAST_MS = 1000;
/** A change is repeated if the schedule came due meanwhile. */
const TRIES = 5;

export function scheduleHandlers({ replica, config }: HandlersOptions): ScheduleHandlers {
  const scheduleOf = (id: string): Schedule => {
    const schedule = replica.state.schedules.get(scheduleId(id));
    if (schedule === undefined) throw scheduleNotFound(id);
    return schedule;
  };

  /** Calls `command` before each try, because it depends on the current state. */
  const change = async (
    id: string,
    caller: Caller | null | undefined,
    bytes: number,
    command: () => Command,
  ): Promise<Ok> => {
    for (let tries = 1; ; tries++) {
      const outcome = await proposeOne(replica, command(), caller, bytes);
      if (outcome.code === 'ok') return outcome;
      if (outcome.code === 'scheduleNotFound') throw scheduleNotFound(id);
      if (outcome.code === 'stateFull') throw stateFullError(`schedule ${id}`, outcome);
      if (outcome.code !== 'stale' || tries === TRIES) throw unexpected(outcome);
    }
  };
  const SMALL = 256;

  return {
    listSchedules: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      const limit = query.limit ?? PAGE_DEFAULT;
      const found = firstAfter(
        replica.state.schedules.values(),
        idAt(placeOf(replica, query.cursor)),
        limit + 1,
      );
      const schedules = found.slice(0, limit);
      return {
        schedules: schedules.map((schedule) =>
          viewOf(replica.state.clockSegments, schedule, 1, caller),
        ),
        cursor: cursorAt(replica, found.length > limit ? `${PLACE}${schedules.at(-1)?.id}` : null),
        revision: replica.state.revision,
      };
    },

    getSchedule: async ({ params, query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      return viewOf(replica.state.clockSegments, scheduleOf(params.id), NEXT_SHOWN, caller);
    },

    upsertSchedule: async ({ body }, { caller = null }) => {
      const id = scheduleId(body.id);
      const trigger = timetableOf(body);
      const { overlap = 'allow', catchUp = 'latest' } = body;
      const request = requestOf(body);
      const bytes = checked(
        { replica, maxTaskBytes: config.limits.maxTaskBytes },
        request,
        id as string as TaskId,
        caller,
      );
      if (typeof bytes !== 'number') throw new QuorateError(bytes.code, bytes.detail);
      const task = specOf(replica, request, '' as TaskId, caller);
      await change(id, caller, bytes + SMALL, () => ({
        type: 'upsertSchedule',
        schedule: { id, trigger, overlap, catchUp, task },
        dueAt: firstDue(replica, id, trigger),
      }));
      return viewOf(replica.state.clockSegments, scheduleOf(id), NEXT_SHOWN, caller);
    },

    removeSchedule: async ({ params }, { caller }) => {
      const { revision } = await change(params.id, caller, SMALL, () => ({
        type: 'removeSchedule',
        id: scheduleId(params.id),
      }));
      return { revision };
    },

    pauseSchedule: async ({ params }, { caller }) => {
      await change(params.id, caller, SMALL, () => ({
        type: 'pauseSchedule',
        id: scheduleId(params.id),
      }));
      return viewOf(replica.state.clockSegments, scheduleOf(params.id), NEXT_SHOWN, caller);
    },

    resumeSchedule: async ({ params }, { caller = null }) => {
      await change(params.id, caller, SMALL, () => {
        const { id, revision, trigger, dueAt, lastDueAt } = scheduleOf(params.id);
        // The clock may have been set back, but the last due time must not repeat.
        const nowMs = Math.max(
          lastDueAt ?? 0,
          toTriggerTime(trigger, replica.state.clockSegments, leadershipOf(replica).time.nowMs()),
        );
        return {
          type: 'resumeSchedule',
          id,
          revision,
          dueAt:
            dueAt === null ? null : checkTimetable(() => nextOccurrence(trigger, nowMs, dueAt)),
        };
      });
      return viewOf(replica.state.clockSegments, scheduleOf(params.id), NEXT_SHOWN, caller);
    },
  };
}

const wrong = (field: string, text: string): QuorateError =>
  new QuorateError('invalidRequest', `schedule.${field}: ${text}`);

/** Turns a TriggerError into an error for the caller. */
function checkTimetable<Value>(work: () => Value): Value {
  try {
    return work();
  } catch (error) {
    throw error instanceof TriggerError ? wrong(error.field, error.message) : error;
  }
}

function timetableOf({ cron, timeZone, every, at }: ScheduleBody): Trigger {
  const given = [cron, every, at].filter((each) => each !== undefined).length;
  if (given !== 1)
    throw wrong(
      'cron',
      `give one of cron, every and at, not ${given === 0 ? 'none' : 'several'} of them`,
    );
  if (timeZone !== undefined && cron === undefined)
    throw wrong(
      'timeZone',
      'it can only be used with cron, because intervals and single times do not depend on a time zone',
    );
  if (cron !== undefined)
    return { type: 'cron', pattern: cron.trim(), timeZone: timeZone ?? 'UTC' };
  if (every !== undefined) {
    const everyMs = requireDuration('every', every);
    if (!(everyMs >= EVERY_LEAST_MS))
      throw wrong(
        'every',
        `${JSON.stringify(every)} is not an interval of a second or more`,
      );
    return { type: 'every', everyMs };
  }
  const atMs = timeMs(at as number | string);
  if (!(atMs > 0)) throw wrong('at', `${JSON.stringify(at)} is not a valid time: ${TIME_TEXT}`);
  return { type: 'once', at: atMs };
}

/** Returns the first due time of a new trigger, or null if the trigger has not changed. */
function firstDue(replica: Replica, id: ScheduleId, trigger: Trigger): number | null {
  const known = replica.state.schedules.get(id);
  if (known !== undefined && sameJson(known.trigger, trigger)) return null;
  const nowMs = toTriggerTime(trigger, replica.state.clockSegments, leadershipOf(replica).time.nowMs());
  const first = checkTimetable(() => nextOccurrence(trigger, nowMs, nowMs));
  if (first !== null) return first;
  if (trigger.type === 'cron')
    throw wrong(
      'cron',
      `${JSON.stringify(trigger.pattern)} never comes due: there is no such day`,
    );
  throw wrong('at', 'this time has passed already');
}

/** The request for the tasks of a schedule. Overlaps are prevented by a unique key. */
function requestOf({ id, overlap = 'allow', task }: ScheduleBody): TaskRequest {
  const request: TaskRequest = { ...task, labels: { schedule: id, ...task.labels } };
  if (overlap === 'allow') return request;
  if (task.unique !== undefined && task.unique !== null)
    throw wrong(
      'overlap',
      `${overlap} uses a unique key itself: remove it, or the unique key of the task`,
    );
  return {
    ...request,
    unique: { key: `schedule:${id}`, onConflict: overlap === 'skip' ? 'reject' : 'replace' },
  };
}

function viewOf(
  stretches: readonly ClockSegment[],
  schedule: Schedule,
  next: number,
  caller: Caller | null | undefined,
): ScheduleView {
  const {
    id,
    trigger,
    overlap,
    catchUp,
    paused,
    lastDueAt,
    lastTaskId,
    submitted,
    skipped,
    missedRuns,
    createdAt,
    revision,
    task,
  } = schedule;
  const dueDate = (ms: number): number => (trigger.type === 'every' ? toWallTime(stretches, ms) : ms);
  return {
    id,
    cron: trigger.type === 'cron' ? trigger.pattern : null,
    timeZone: trigger.type === 'cron' ? trigger.timeZone : null,
    every: trigger.type === 'every' ? trigger.everyMs : null,
    at: trigger.type === 'once' ? trigger.at : null,
    overlap,
    catchUp,
    paused,
    next: upcoming(schedule, next).map(dueDate),
    lastDueAt: lastDueAt === null ? null : dueDate(lastDueAt),
    lastTaskId,
    submitted,
    skipped,
    missedRuns,
    createdAt: toWallTime(stretches, createdAt),
    revision,
    task: shownTo(caller, scheduledTaskView(task)) as ScheduleView['task'],
  };
}

const PLACE = 's:';

function idAt(place: string | null): string | null {
  if (place === null) return null;
  if (!place.startsWith(PLACE)) throw madeUp(place);
  return place.slice(PLACE.length);
}

/**
 * Returns the `count` lowest ids after `after`, sorted. PERF: one pass, which does not sort all
 * schedules.
 */
function firstAfter(all: Iterable<Schedule>, after: string | null, count: number): Schedule[] {
  const found: Schedule[] = [];
  const cut = (): void => {
    found.sort((a, b) => (a.id < b.id ? -1 : 1)).splice(count);
  };
  for (const schedule of all) {
    if (after !== null && schedule.id <= after) continue;
    found.push(schedule);
    if (found.length >= 2 * count + 100) cut();
  }
  cut();
  return found;
}
