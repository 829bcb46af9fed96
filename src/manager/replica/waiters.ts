import type { ClusterEvent, ClusterState } from '../../cluster/state/state.js';
import type { TaskId } from '../../model/ids.js';
import type { Clock, Timer } from '../../clock.js';

/** Callers that wait for an event of a task. Works on followers too. */
export class TaskWaiters {
  readonly #clock: Clock;
  readonly #max: number;
  readonly #waiters = new Map<TaskId, Set<() => void>>();
  #count = 0;

  constructor(clock: Clock, max: number) {
    this.#clock = clock;
    this.#max = max;
  }

  get size(): number {
    return this.#count;
  }

  get full(): boolean {
    return this.#count >= this.#max;
  }

  /** Resolves on `wake` for this task, after `ms`, or on abort. Recheck the state afterwards. */
  wait(taskId: TaskId, ms: number, signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      let timer: Timer | null = null;
      const done = (): void => {
        timer?.cancel();
        signal.removeEventListener('abort', done);
        const set = this.#waiters.get(taskId);
        if (set?.delete(done) === true) this.#count -= 1;
        if (set?.size === 0) this.#waiters.delete(taskId);
        resolve();
      };
      const set = this.#waiters.get(taskId);
      if (set === undefined) this.#waiters.set(taskId, new Set([done]));
      else set.add(done);
      this.#count += 1;
      timer = this.#clock.after(ms, done);
      signal.addEventListener('abort', done);
      if (signal.aborted) done();
    });
  }

  /** PERF: one comparison while nobody waits. */
  wake(taskId: TaskId): void {
    if (this.#count === 0) return;
    const set = this.#waiters.get(taskId);
    if (set !== undefined) for (const done of [...set]) done();
  }

  wakeAll(): void {
    for (const set of [...this.#waiters.values()]) for (const done of [...set]) done();
  }

  /** Wakes callers whose task has finished, after events were missed. */
  wakeFinished(state: ClusterState): void {
    for (const [taskId, set] of [...this.#waiters])
      if (!state.tasks.has(taskId)) for (const done of [...set]) done();
  }
}

/** Callers that wait for further entries in the event log. */
export class EventWaiters {
  readonly #clock: Clock;
  readonly #waiting = new Set<() => void>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get size(): number {
    return this.#waiting.size;
  }

  /** Resolves when something was applied, after `ms`, or on abort. */
  wait(ms: number, signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const done = (): void => {
        timer.cancel();
        signal.removeEventListener('abort', done);
        this.#waiting.delete(done);
        resolve();
      };
      const timer = this.#clock.after(ms, done);
      this.#waiting.add(done);
      signal.addEventListener('abort', done);
      if (signal.aborted) done();
    });
  }

  wake(): void {
    if (this.#waiting.size > 0) for (const done of [...this.#waiting]) done();
  }
}

/** All callers that wait for a change of the state on this manager. */
export class Waiters {
  /** Woken when a task finishes. */
  readonly finished: TaskWaiters;
  /** Woken when a task starts an attempt, or finishes. */
  readonly attempts: TaskWaiters;
  /** Woken when a task reports progress, or finishes. */
  readonly progress: TaskWaiters;
  readonly events: EventWaiters;

  /** At most `max` callers should wait for each kind of event. */
  constructor(clock: Clock, max: number) {
    this.finished = new TaskWaiters(clock, max);
    this.attempts = new TaskWaiters(clock, max);
    this.progress = new TaskWaiters(clock, max);
    this.events = new EventWaiters(clock);
  }

  event(event: ClusterEvent): void {
    if (event.type === 'finished') this.finished.wake(event.taskId);
    if (event.type === 'finished' || event.type === 'started') this.attempts.wake(event.taskId);
    if (event.type === 'finished' || event.type === 'progressed') this.progress.wake(event.taskId);
  }

  /** A snapshot has replaced the state, so events were missed. */
  stateReplaced(state: ClusterState): void {
    this.finished.wakeFinished(state);
    this.progress.wakeAll();
    this.attempts.wakeAll();
    this.events.wake();
  }

  wakeAll(): void {
    this.finished.wakeAll();
    this.progress.wakeAll();
    this.attempts.wakeAll();
    this.events.wake();
  }
}
