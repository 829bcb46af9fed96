import { RUN_ID_LENGTH } from '../../model/schedule.js';
import type { ScheduleBody, ScheduleView } from '../../protocol/schemas/schedules.js';
import { randomString, systemRandom } from '../../shared/random.js';
import { checkOptions } from '../check-options.js';
import type { AnyRun, ScheduleOf } from '../handler-types.js';
import { QueueClient } from './queues.js';

/** The methods of `Client` for schedules. */
export abstract class ScheduleClient<Run extends AnyRun> extends QueueClient {
  /** Reads all pages, sorted by id. With `failing`, only those that no longer succeed. */
  async listSchedules(
    filter: { readonly failing?: boolean | undefined } = {},
  ): Promise<ScheduleView[]> {
    checkOptions('listSchedules', filter, { failing: true });
    const query = { limit: 1000, ...(filter.failing === true && { failing: 'true' as const }) };
    const schedules: ScheduleView[] = [];
    for await (const page of this.pages('listSchedules', { query }))
      schedules.push(...page.schedules);
    return schedules;
  }

  /**
   * A schedule with its next five due times, and the outcomes of its last ten runs.
   *
   * @throws QuorateError scheduleNotFound.
   */
  getSchedule(id: string): Promise<ScheduleView> {
    return this.request('getSchedule', { params: { id } });
  }

  /** Creates or changes the schedule with this id. Idempotent. */
  upsertSchedule(schedule: ScheduleOf<Run>): Promise<ScheduleView> {
    return this.request('upsertSchedule', { body: schedule as ScheduleBody });
  }

  /**
   * Removes the schedule. Its tasks continue.
   *
   * @throws QuorateError scheduleNotFound.
   */
  removeSchedule(id: string): Promise<void> {
    return this.remove('removeSchedule', id, 'scheduleNotFound');
  }

  /**
   * Submits no more tasks at the due times, and returns the schedule. Its tasks continue.
   *
   * @throws QuorateError scheduleNotFound.
   */
  pauseSchedule(id: string): Promise<ScheduleView> {
    return this.request('pauseSchedule', { params: { id } });
  }

  /**
   * The schedule continues with its next due time. Returns it.
   *
   * @throws QuorateError scheduleNotFound.
   */
  resumeSchedule(id: string): Promise<ScheduleView> {
    return this.request('resumeSchedule', { params: { id } });
  }

  /**
   * Submits a task of the schedule now, even if it is paused. Calls with the same `runId` submit
   * one task.
   *
   * @throws QuorateError uniqueConflict: its overlap is `skip`, and a run is unfinished. Also
   * scheduleNotFound, and what `submit` throws.
   */
  runSchedule(
    id: string,
    options: { readonly runId?: string | undefined } = {},
  ): Promise<{ taskId: string }> {
    checkOptions('runSchedule', options, { runId: true });
    const { runId = randomString(systemRandom, RUN_ID_LENGTH) } = options;
    return this.request('triggerSchedule', { params: { id }, body: { runId } });
  }
}
