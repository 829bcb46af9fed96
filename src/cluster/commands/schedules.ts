import { sameJson } from '../codec/json.js';
import type { ClusterState, Turn } from '../state/state.js';
import type { Command, Outcome } from '../../model/command.js';
import { type ScheduleId, taskId } from '../../model/ids.js';
import type { TaskSpec } from '../../model/model.js';
import {
  toTriggerTime,
  NEW_SCHEDULE,
  type Schedule,
  type ScheduledRun,
  type ScheduleSpec,
  completeSchedule,
} from '../../model/schedule.js';
import { sameSpec } from './spec.js';
import { submit } from './submit.js';
import { toWallTime, toClusterTime } from '../../model/dates.js';
import { scheduleBytes } from '../state/sizes.js';
import { checkRunSpace, checkSpace } from '../state/usage.js';

type Of<Type extends Command['type']> = Extract<Command, { type: Type }>;

/**
 * Creates or changes a schedule. If the trigger is unchanged, so is the next due time; so a
 * program may send its schedules at each start. With a new trigger, due times before the change
 * no longer count.
 */
export function putSchedule(
  { state, index }: Turn,
  { schedule: given, dueAt }: Of<'putSchedule'>,
): Outcome {
  const spec = completeSchedule(given);
  const known = state.schedules.get(spec.id);
  if (known !== undefined && sameSchedule(known, spec))
    return { code: 'ok', revision: known.revision };
  const full = checkSpace(
    state,
    scheduleBytes(spec) - (known === undefined ? 0 : scheduleBytes(known)),
  );
  if (full !== null) return full;
  if (known !== undefined && sameJson(known.trigger, spec.trigger)) {
    state.schedules.put({ ...known, ...spec, revision: index });
    note(state, spec.id, known, known);
    return { code: 'ok', revision: index };
  }
  if (dueAt === null)
    return { code: 'stale', reason: `schedule ${spec.id} was removed meanwhile` };
  const before = known ?? { ...NEW_SCHEDULE, createdAt: state.nowMs };
  let { lastDueAt } = before;
  // Intervals are due by the cluster time, all other triggers by the date.
  const isInterval = spec.trigger.type === 'every';
  if (lastDueAt !== null && isInterval !== (known?.trigger.type === 'every'))
    lastDueAt = (isInterval ? toClusterTime : toWallTime)(state.stretches, lastDueAt);
  state.schedules.put({ ...before, ...spec, dueAt, lastDueAt, exhaustedAt: null, revision: index });
  note(state, spec.id, known, before);
  return { code: 'ok', revision: index };
}

export function removeSchedule(
  { state, index }: Turn,
  { id, revision }: Of<'removeSchedule'>,
): Outcome {
  const known = state.schedules.get(id);
  if (known === undefined) return notFound(id);
  if (revision !== undefined && known.revision !== revision) return changed(id);
  state.schedules.remove(id);
  note(state, id, known, undefined);
  return { code: 'ok', revision: index };
}

export function pauseSchedule({ state, index }: Turn, { id }: Of<'pauseSchedule'>): Outcome {
  const known = state.schedules.get(id);
  if (known === undefined) return notFound(id);
  if (known.paused) return { code: 'ok', revision: index };
  state.schedules.put({ ...known, paused: true, revision: index });
  note(state, id, known, { paused: true });
  return { code: 'ok', revision: index };
}

/** Due times during the pause do not count as missed. */
export function resumeSchedule(
  { state, index }: Turn,
  { id, revision, dueAt }: Of<'resumeSchedule'>,
): Outcome {
  const known = state.schedules.get(id);
  if (known === undefined) return notFound(id);
  if (!known.paused) return { code: 'ok', revision: index };
  if (known.revision !== revision) return changed(id);
  state.schedules.put({
    ...known,
    paused: false,
    dueAt,
    exhaustedAt: dueAt === null ? state.nowMs : null,
    revision: index,
  });
  note(state, id, known, { paused: false });
  return { code: 'ok', revision: index };
}

/**
 * Submits the tasks of a due schedule and sets its next due time. The revision ensures that this
 * happens once for each due time, also after a change of leader, and that the leader knew the
 * current schedule.
 */
export function runSchedule(
  turn: Turn,
  { id, revision, runs, missedRuns, nextDueAt }: Of<'runSchedule'>,
): Outcome {
  const { state, index } = turn;
  const known = state.schedules.get(id);
  if (known === undefined) return notFound(id);
  if (known.revision !== revision || known.paused || known.dueAt === null) return changed(id);
  if (known.dueAt > toTriggerTime(known.trigger, state.stretches, state.nowMs))
    return { code: 'stale', reason: `schedule ${id} is not due yet` };
  const submitted: TaskSpec[] = [];
  let done = 0;
  for (const run of runs) {
    const full = checkRunSpace(state, known);
    if (full !== null && done === 0) return full;
    if (full !== null) break;
    const spec = submitRun(turn, known.task, run);
    if (spec !== null) submitted.push(spec);
    done++;
  }
  // Runs that did not fit stay due.
  const dueAt = runs[done]?.dueAt ?? nextDueAt;
  state.schedules.put({
    ...known,
    dueAt,
    exhaustedAt: dueAt === null ? state.nowMs : null,
    lastDueAt: runs[done - 1]?.dueAt ?? known.lastDueAt,
    lastTaskId: submitted.at(-1)?.id ?? known.lastTaskId,
    submitted: known.submitted + submitted.length,
    skipped: known.skipped + done - submitted.length,
    missedRuns: known.missedRuns + (done === runs.length ? missedRuns : 0),
    revision: index,
  });
  return { code: 'scheduleRun', submitted, revision: index };
}

/** Returns null if the task is skipped because the one before is still alive. */
function submitRun(turn: Turn, task: TaskSpec, run: ScheduledRun): TaskSpec | null {
  for (let count = 1; ; count++) {
    // If another task already has this id, the next free one is used.
    const spec = { ...task, id: count === 1 ? run.taskId : taskId(`${run.taskId}.${count}`) };
    const outcome = submit(turn, spec);
    if (outcome.code === 'submitted') return spec;
    if (
      outcome.code !== 'taskConflict' &&
      !(outcome.code === 'existing' && outcome.taskId === spec.id)
    )
      return null;
  }
}

type Pausable = Pick<Schedule, 'paused'> | undefined;

/**
 * Adds a change to the record; undefined means that the schedule does not exist. Runs are not
 * recorded, only their tasks.
 */
const note = ({ history }: ClusterState, id: ScheduleId, before: Pausable, after: Pausable): void =>
  history.other('schedule', id, stateOf(before), stateOf(after));
const stateOf = (schedule: Pausable): string | null =>
  schedule === undefined ? null : schedule.paused ? 'paused' : 'active';

const notFound = (id: ScheduleId): Outcome => ({ code: 'scheduleNotFound', id });
const changed = (id: ScheduleId): Outcome => ({
  code: 'stale',
  reason: `schedule ${id} has changed meanwhile`,
});

const sameSchedule = (a: Schedule, b: ScheduleSpec): boolean =>
  a.overlap === b.overlap &&
  a.catchUp === b.catchUp &&
  sameJson(a.trigger, b.trigger) &&
  sameSpec(a.task, b.task);
