import { ALL_SERVICES } from '../../../cluster/state/queues/paused.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import { checkRunSpace, storedBytes, unexpandedBytes } from '../../../cluster/state/usage.ts';
import type { Command } from '../../../model/command.ts';
import { toWallTime } from '../../../model/dates.ts';
import { type ScheduleId, taskId } from '../../../model/ids.ts';
import {
  getWaitingRun,
  MAX_CATCH_UP_RUNS,
  type Schedule,
  type ScheduledRun,
  toTriggerTime,
} from '../../../model/schedule.ts';
import { findCarriedArchive } from '../../../model/tasks/archive.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { countTasks } from '../../../model/workflow.ts';
import type { Clock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import { TriggerError } from '../../schedules/cron.ts';
import { getDueOccurrences } from '../../schedules/trigger.ts';
import { isAtLeast } from '../../shared/disk-space.ts';
import { MAX_BATCH_BYTES } from '../../shared/pack-reads.ts';
import type { Controller, ControllerContext } from './controller.ts';

/** The maximum number of tasks in one proposal. */
const MAX_TASKS = 2000;
/** Cron evaluations per call; each takes 0.1 ms or more. Equal patterns count once. */
const MAX_SEARCHES = 100;
/** If this manager cannot evaluate a schedule's trigger, it tries again after this time. */
const RETRY_MS = 60_000;
const COMMAND_BYTES = 256;

/** The commands of one proposal, and their schedules. If it is `full`, more may be due. */
export interface ScheduleBatch {
  readonly commands: Command[];
  readonly schedules: Schedule[];
  full: boolean;
  /** The disk space that the batch's tasks will take. */
  storedBytes: number;
}

/** Submits the tasks of due schedules. */
export function scheduleController(context: ControllerContext): Controller {
  const due = new DueSchedules(context.host.clock, context.host.logger);
  let inFlightBytes = 0;
  return {
    // Thousands of schedules that are due together must not wait for one commit after the other.
    maxInFlight: 8,
    idleMs: ({ schedules, clockSegments }, { cluster }) =>
      schedules.untilDueMs(cluster, toWallTime(clockSegments, cluster)),
    *reconcile(state, now) {
      const { machines } = context.host;
      const { capacityBytes } = machines.getQuorumDisks(context.host.voters(), now.monotonic);
      // No runs are submitted while disks are short. They are caught up later, by each `catchUp`
      // rule.
      while (!isAtLeast(context.diskLevel, 'short')) {
        // Array elements that are accepted but not created yet will need space too.
        const diskBytes = capacityBytes - unexpandedBytes(state) - inFlightBytes;
        const batch = due.take(state, now.cluster, diskBytes);
        if (batch.commands.length === 0) return;

        inFlightBytes += batch.storedBytes;
        yield {
          commands: batch.commands,
          bytes: batch.commands.length * COMMAND_BYTES,
          requeue: true,
          settled() {
            inFlightBytes -= batch.storedBytes;
            due.done(batch);
          },
        };
        // Either nothing more is due, or finding more due times would block the event loop.
        if (!batch.full) return;
      }
    },
  };
}

/** Counts the work that the commands of one batch cause. */
class BatchCost {
  tasks = 0;
  /** Evaluations of cron patterns. */
  searches = 0;
  readonly #searchedPatterns = new Set<string>();

  add({ task, trigger, dueAt }: Schedule, runs: number, missedRuns: number): void {
    this.tasks += runs * countTasks(task) + Math.min(missedRuns, MAX_CATCH_UP_RUNS);
    if (trigger.type !== 'cron') return;

    // An equal search is free, because its results are cached.
    const key = `${trigger.pattern} ${trigger.timeZone} ${dueAt}`;
    if (!this.#searchedPatterns.has(key)) this.searches += runs + missedRuns;
    this.#searchedPatterns.add(key);
  }
}

/** A schedule can also be due without submitting anything, for example to be removed. */
const submitsTasks = ({ paused, dueAt, waitingRuns }: Schedule): boolean =>
  !paused && (dueAt !== null || waitingRuns.length > 0);

/** How many runs a due schedule may submit, and the size of each. A blocked schedule stays due. */
function findRunAllowance(
  state: ClusterState,
  schedule: Schedule,
  freeDiskBytes: number,
): { readonly maxRuns: number; readonly runBytes: number } | 'blocked' {
  if (!submitsTasks(schedule)) return { maxRuns: Number.POSITIVE_INFINITY, runBytes: 0 };

  // The pause after a restore counts as downtime, so `catchUp` decides what runs at the resume.
  const isPausedByRestore = state.paused.has(ALL_SERVICES);
  if (isPausedByRestore) return 'blocked';

  const runBytes = storedBytes(schedule.task);
  // Each run gets a copy of the archive, and a hundred missed runs must not get theirs at once.
  const maxAtOnce = findCarriedArchive(schedule.task) === null ? Number.POSITIVE_INFINITY : 1;
  const maxRuns = Math.min(Math.floor(freeDiskBytes / runBytes), maxAtOnce);
  if (maxRuns < 1) return 'blocked';

  const fitsIntoState = checkRunSpace(state, schedule) === null;
  return fitsIntoState ? { maxRuns, runBytes } : 'blocked';
}

/** Finds due schedules. Due times are replicated, so a new leader resumes where the last ended. */
export class DueSchedules {
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** Schedules whose trigger this manager cannot evaluate, and when each is tried again. */
  readonly #retryAt = new Map<ScheduleId, number>();
  /** Schedules in a proposal. Each change of a schedule creates a new object. */
  readonly #inFlight = new Set<Schedule>();

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock;
    this.#logger = logger;
  }

  /** Commands for due schedules that are not in flight. PERF: one comparison while none is due. */
  take(state: ClusterState, at: ClusterTime, diskBytes = Number.POSITIVE_INFINITY): ScheduleBatch {
    const { schedules, clockSegments } = state;
    const batch: ScheduleBatch = { commands: [], schedules: [], full: false, storedBytes: 0 };
    const { commands } = batch;
    const cost = new BatchCost();
    let blockedCount = 0;
    let archiveBytes = 0;

    for (const schedule of schedules.due(at, toWallTime(clockSegments, at))) {
      const allowance = findRunAllowance(state, schedule, diskBytes - batch.storedBytes);
      if (allowance === 'blocked') {
        // Bound the work of one call, even if no schedule can run.
        blockedCount += 1;
        if (blockedCount >= MAX_TASKS) break;
        continue;
      }

      if (this.#inFlight.has(schedule)) continue;
      const { maxRuns, runBytes } = allowance;
      // Intervals follow the cluster's time, and other triggers follow the date.
      const triggerTime = toTriggerTime(schedule.trigger, clockSegments, at);
      const command = this.#createCommand(schedule, triggerTime, maxRuns);
      if (command === null) continue;

      commands.push(command);
      batch.schedules.push(schedule);
      this.#inFlight.add(schedule);
      batch.storedBytes += runBytes * (command.type === 'runSchedule' ? command.runs.length : 1);

      if (command.type === 'runSchedule')
        cost.add(schedule, command.runs.length, command.missedRuns);
      archiveBytes += findCarriedArchive(schedule.task)?.storedBytes ?? 0;
      batch.full =
        cost.tasks >= MAX_TASKS || commands.length >= MAX_TASKS || archiveBytes >= MAX_BATCH_BYTES;
      if (batch.full || cost.searches >= MAX_SEARCHES) break;
    }
    return batch;
  }

  /** The proposal has ended, whether or not it succeeded. */
  done({ schedules }: ScheduleBatch): void {
    for (const schedule of schedules) this.#inFlight.delete(schedule);
  }

  /** Returns null if this manager cannot evaluate the schedule's trigger. */
  #createCommand(schedule: Schedule, at: number, maxRuns: number): Command | null {
    const { id, revision, exhaustedAt, trigger } = schedule;
    // A missed run that has waited for the previous run to finish comes first.
    const waitingRun = getWaitingRun(schedule);
    if (waitingRun !== undefined)
      return { type: 'catchUpSchedule', id, run: toRun(id, waitingRun) };
    // A schedule is *exhausted* if its trigger has no further due time.
    if (exhaustedAt !== null) return { type: 'removeSchedule', id, revision };

    const nowMs = this.#clock.nowMs();
    if ((this.#retryAt.get(id) ?? 0) > nowMs) return null;
    this.#retryAt.delete(id);

    try {
      const { runs, missedRuns, nextDueAt } = getDueOccurrences(schedule, at);
      return {
        type: 'runSchedule',
        id,
        revision,
        // Runs that do not fit stay due.
        runs: runs.slice(0, maxRuns).map((dueAt) => toRun(id, dueAt)),
        missedRuns: runs.length > maxRuns ? 0 : missedRuns,
        nextDueAt: runs[maxRuns] ?? nextDueAt,
      };
    } catch (error) {
      if (!(error instanceof TriggerError)) throw error;
      // The schedule's due time stays in the state, so another leader can continue from there. So
      // can this manager, once it has newer time zone data.
      this.#retryAt.set(id, nowMs + RETRY_MS);
      this.#logger.log(
        'warn',
        'a schedule cannot run, because this manager cannot evaluate its trigger: update the time zone data of Node.js',
        {
          schedule: id,
          trigger,
          reason: error.message,
        },
      );
      return null;
    }
  }
}

const toRun = (id: ScheduleId, dueAt: number): ScheduledRun => ({
  dueAt,
  taskId: taskId(`${id}:${formatTime(dueAt)}`),
});

/** Such as 2027-03-28T01:00:00Z. */
const formatTime = (ms: number): string => new Date(ms).toISOString().replace('.000Z', 'Z');
