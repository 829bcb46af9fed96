import { RUN_ID_LENGTH } from '../../model/schedule.ts';
import type { ScheduleBody, ScheduleView } from '../../protocol/schemas/schedules.ts';
import { randomString, systemRandom } from '../../shared/random.ts';
import type { Caller } from '../caller.ts';
import { checkOptions } from '../check-options.ts';
import type { AnyWork, ScheduleOf } from '../handler-types.ts';
import type { List } from '../list.ts';
import { expandDefinition } from '../short-forms.ts';
import { type CheckTask, checkAndSend } from '../tasks/payloads.ts';
import { unwrapSubmit } from '../tasks/refused-repeat.ts';

/** `client.schedules`: tasks and workflows that are submitted at certain times. */
export class SchedulesApi<Work extends AnyWork = AnyWork> {
  readonly #caller: Caller;
  readonly #checkTask: CheckTask;

  constructor(caller: Caller, checkTask: CheckTask = () => null) {
    this.#caller = caller;
    this.#checkTask = checkTask;
  }

  /**
   * Lists the schedules, sorted by id. With `failing`, it lists only the schedules whose runs no
   * longer succeed.
   */
  list(filter: { readonly failing?: boolean | undefined } = {}): List<ScheduleView> {
    checkOptions('schedules.list', filter, { failing: true });
    const query = filter.failing === true ? ({ failing: 'true' } as const) : {};
    return this.#caller.list('listSchedules', { query }, (page) => page.schedules);
  }

  /**
   * A schedule with its next five due times, and the outcomes of its last ten runs.
   *
   * @throws QuorateError scheduleNotFound.
   */
  get(id: string): Promise<ScheduleView> {
    return this.#caller.request('getSchedule', { params: { id } });
  }

  /**
   * Creates the schedule, or changes it if it exists, so a program can call this at each start:
   * `upsert('nightly', { cron: '0 2 * * *', task: { name: 'report', input } })`.
   * @throws QuorateError invalidRequest: a pattern that never comes due, an unknown time zone;
   * InvalidInputError.
   */
  async upsert(id: string, definition: ScheduleOf<Work>): Promise<ScheduleView> {
    const schedule = expandDefinition<ScheduleBody>({ ...definition, id });
    const tasks = [schedule.task, ...(schedule.workflow?.tasks ?? [])];
    return checkAndSend(schedule, tasks, this.#checkTask, (body) =>
      this.#caller.request('upsertSchedule', { body }),
    );
  }

  /**
   * Removes the schedule. Tasks that the schedule has already submitted will continue.
   * @throws QuorateError scheduleNotFound.
   */
  delete(id: string): Promise<void> {
    return this.#caller.remove('removeSchedule', id, 'scheduleNotFound');
  }

  /**
   * Pauses the schedule so that it submits no more tasks, and returns the schedule. Tasks that it
   * has already submitted will continue.
   * @throws QuorateError scheduleNotFound.
   */
  pause(id: string): Promise<ScheduleView> {
    return this.#caller.request('pauseSchedule', { params: { id } });
  }

  /**
   * Resumes the schedule from its next due time, and returns the schedule.
   * @throws QuorateError scheduleNotFound.
   */
  resume(id: string): Promise<ScheduleView> {
    return this.#caller.request('resumeSchedule', { params: { id } });
  }

  /**
   * Submits a task of the schedule now, even if the schedule is paused. `id` and `existing` mean the
   * same as for `submit`. Repeated calls with the same `runId` submit only one task.
   * @throws QuorateError uniqueConflict if the schedule's overlap is `skip` and a run is
   * unfinished; scheduleNotFound; and any error that `submit` throws.
   */
  run(
    id: string,
    options: { readonly runId?: string | undefined } = {},
  ): Promise<{ id: string; existing: boolean }> {
    checkOptions('schedules.run', options, { runId: true });
    const { runId = randomString(systemRandom, RUN_ID_LENGTH) } = options;
    return this.#caller
      .execute('triggerSchedule', { params: { id }, body: { runId } })
      .then((result) => unwrapSubmit(`the run ${runId} of schedule ${id}`, result));
  }
}
