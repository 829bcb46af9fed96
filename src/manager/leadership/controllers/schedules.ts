import { ALL_SERVICES } from '../../../cluster/state/queues/paused.js';
import type { ClusterState } from '../../../cluster/state/state.js';
import { checkRunSpace, storedBytes, unexpandedBytes } from '../../../cluster/state/usage.js';
import type { Command } from '../../../model/command.js';
import { toWallTime } from '../../../model/dates.js';
import { type ScheduleId, taskId } from '../../../model/ids.js';
import {
  getWaitingRun,
  MAX_CATCH_UP_RUNS,
  type Schedule,
  type ScheduledRun,
  toTriggerTime,
} from '../../../model/schedule.js';
import type { ClusterTime } from '../../../model/time.js';
import { countTasks } from '../../../model/workflow.js';
import type { Clock } from '../../../shared/clock.js';
import type { Logger } from '../../../shared/logger.js';
import { TriggerError } from '../../cron/next-run.js';
import { getDueOccurrences } from '../../cron/trigger.js';
import { isAtLeast } from '../../shared/disk-space.js';
import type { Controller, ControllerContext } from './controller.js';

/** The maximum number of tasks in one proposal. */
const MAX_TASKS = 2000;
/** Cron evaluations per call; each takes 0.1 ms or more. Equal patterns count once. */
const MAX_SEARCHES = 100;
/** If this manager cannot evaluate a schedule's trigger, it tries again after this time. */
const RETRY_MS = 60_000;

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
        const batch = due.take(
          state,
          now.cluster,
          capacityBytes - unexpandedBytes(state) - inFlightBytes,
        );
        if (batch.commands.length === 0) return;

        inFlightBytes += batch.storedBytes;
        yield {
          commands: batch.commands,
          bytes: batch.commands.length * 256,
          requeue: true,
          settled() {
            inFlightBytes -= batch.storedBytes;
            due.done(batch);
          },
        };
        // The rest must wait, because finding due times would block the event loop for too long.
        if (!batch.full) return;
      }
    },
  };
}

/** Finds due schedules. Due times are replicated, so a new leader resumes where the last ended. */
export class DueSchedules {
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** Schedules whose trigger this manager cannot evaluate, and when each is tried again. */
  readonly #stuck = new Map<ScheduleId, number>();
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
    const patterns = new Set<string>();
    let tasks = 0;
    let searches = 0;
    let waiting = 0;
    // The pause after a restore counts as downtime, so `catchUp` decides what runs at the resume.
    const isPausedByRestore = state.paused.has(ALL_SERVICES);

    for (const schedule of schedules.due(at, toWallTime(clockSegments, at))) {
      const submits =
        !schedule.paused && (schedule.dueAt !== null || schedule.waitingRuns.length > 0);
      const runBytes = submits ? storedBytes(schedule.task) : 0;
      const maxRuns = submits
        ? Math.floor((diskBytes - batch.storedBytes) / runBytes)
        : Number.POSITIVE_INFINITY;
      const staysDue =
        submits && (isPausedByRestore || maxRuns < 1 || checkRunSpace(state, schedule) !== null);
      if (staysDue) {
        if (++waiting >= MAX_TASKS) break;
        continue;
      }

      const command = this.#inFlight.has(schedule)
        ? null
        : this.#createCommand(
            schedule,
            toTriggerTime(schedule.trigger, clockSegments, at),
            maxRuns,
          );
      if (command === null) continue;

      commands.push(command);
      batch.schedules.push(schedule);
      this.#inFlight.add(schedule);
      batch.storedBytes += runBytes * (command.type === 'runSchedule' ? command.runs.length : 1);

      if (command.type === 'runSchedule') {
        const { runs, missedRuns } = command;
        tasks += runs.length * countTasks(schedule.task) + Math.min(missedRuns, MAX_CATCH_UP_RUNS);
        const { trigger, dueAt } = schedule;
        const key = trigger.type === 'cron' && `${trigger.pattern} ${trigger.timeZone} ${dueAt}`;
        if (key && !patterns.has(key)) {
          searches += runs.length + missedRuns;
          patterns.add(key);
        }
      }

      batch.full = tasks >= MAX_TASKS || commands.length >= MAX_TASKS;
      if (batch.full) break;
      if (searches >= MAX_SEARCHES) break;
    }
    return batch;
  }

  /** The proposal has ended, whether or not it succeeded. */
  done({ schedules }: ScheduleBatch): void {
    for (const schedule of schedules) this.#inFlight.delete(schedule);
  }

  #createCommand(schedule: Schedule, at: number, maxRuns: number): Command | null {
    const { id, revision, exhaustedAt, trigger } = schedule;
    const waitingRun = getWaitingRun(schedule);
    if (waitingRun !== undefined)
      return { type: 'catchUpSchedule', id, run: toRun(id, waitingRun) };
    if (exhaustedAt !== null) return { type: 'removeSchedule', id, revision };

    const nowMs = this.#clock.nowMs();
    if ((this.#stuck.get(id) ?? 0) > nowMs) return null;
    this.#stuck.delete(id);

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
      this.#stuck.set(id, nowMs + RETRY_MS);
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
