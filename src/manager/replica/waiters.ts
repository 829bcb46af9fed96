import type { ClusterEvent, ClusterState } from '../../cluster/state/state.ts';
import type { TaskId } from '../../model/ids.ts';
import { addTo } from '../../model/util/multimap.ts';
import { type Clock, pause, type Timer } from '../../shared/clock.ts';

/** Callers that wait for an event of a task. Works on followers too. */
export class TaskWaiters {
  readonly #clock: Clock;
  readonly #max: number;
  readonly #waiters = new Map<TaskId, Set<(taskId: TaskId) => void>>();
  /**
   * The number of callbacks in `#waiters`. A caller counts once for each task that it waits for.
   */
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

  has(taskId: TaskId): boolean {
    return this.#waiters.has(taskId);
  }

  /** Resolves on `wake` for this task, after `ms`, or on abort. Recheck the state afterwards. */
  wait(taskId: TaskId, ms: number, signal: AbortSignal): Promise<void> {
    return this.waitForAll([taskId], ms, { signal }, 0);
  }

  /**
   * Like `wait`, but resolves when all tasks have been woken, or at the latest `lingerMs` after the
   * first task was woken. An abort may be noticed up to `lingerMs` late.
   */
  waitForAll(
    taskIds: readonly TaskId[],
    ms: number,
    call: { readonly signal: AbortSignal },
    lingerMs: number,
  ): Promise<void> {
    return new Promise((resolve) => {
      const remaining = new Set(taskIds);
      // `timer` counts from the start, whereas `linger` counts from the first task that is woken.
      let timer: Timer | null = null;
      let linger: Timer | null = null;
      let signal: AbortSignal | null = null;

      const remove = (taskId: TaskId): void => {
        const set = this.#waiters.get(taskId);
        if (set?.delete(onWake) === true) this.#count -= 1;
        if (set?.size === 0) this.#waiters.delete(taskId);
        remaining.delete(taskId);
      };
      const done = (): void => {
        timer?.cancel();
        linger?.cancel();
        signal?.removeEventListener('abort', done);
        for (const taskId of remaining) remove(taskId);
        resolve();
      };
      const onWake = (taskId: TaskId): void => {
        remove(taskId);
        if (remaining.size === 0) done();
        else linger ??= this.#clock.after(lingerMs, done);
      };

      for (const taskId of remaining) addTo(this.#waiters, taskId, onWake);
      this.#count += remaining.size;

      // PERF: a call creates its signal on demand, which is slow, so a short wait never reads it.
      const signalDelayMs = lingerMs;
      const watchTimeoutAndAbort = (): void => {
        timer = this.#clock.after(ms - signalDelayMs, done);
        signal = call.signal;
        signal.addEventListener('abort', done);
        if (signal.aborted) done();
      };
      if (signalDelayMs === 0) watchTimeoutAndAbort();
      else if (ms > signalDelayMs) timer = this.#clock.after(signalDelayMs, watchTimeoutAndAbort);
      else timer = this.#clock.after(ms, done);
    });
  }

  /** PERF: one comparison while nobody waits. */
  wake(taskId: TaskId): void {
    if (this.#count === 0) return;
    const set = this.#waiters.get(taskId);
    if (set !== undefined) for (const onWake of [...set]) onWake(taskId);
  }

  wakeAll(): void {
    for (const taskId of [...this.#waiters.keys()]) this.wake(taskId);
  }

  /**
   * Wakes callers whose task has finished (and so left `state.tasks`), after events were missed.
   */
  wakeFinished(state: ClusterState): void {
    for (const taskId of [...this.#waiters.keys()]) if (!state.tasks.has(taskId)) this.wake(taskId);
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
    return pause(this.#clock, ms, signal, this.#waiting);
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
  /** Woken when the stream of a task changes, or the task finishes. */
  readonly streams: TaskWaiters;
  readonly events: EventWaiters;

  /** At most `max` callers should wait for each kind of event. */
  constructor(clock: Clock, max: number) {
    this.finished = new TaskWaiters(clock, max);
    this.attempts = new TaskWaiters(clock, max);
    this.progress = new TaskWaiters(clock, max);
    this.streams = new TaskWaiters(clock, max);
    this.events = new EventWaiters(clock);
  }

  get isEmpty(): boolean {
    const { finished, attempts, progress, streams, events } = this;
    return finished.size + attempts.size + progress.size + streams.size + events.size === 0;
  }

  /** Whether the end of this task would wake a caller that has named the task. */
  has(id: TaskId): boolean {
    const { finished, attempts, progress, streams } = this;
    return finished.has(id) || attempts.has(id) || progress.has(id) || streams.has(id);
  }

  event(event: ClusterEvent): void {
    if (event.type === 'finished') this.finished.wake(event.taskId);
    if (event.type === 'finished' || event.type === 'started') this.attempts.wake(event.taskId);
    if (event.type === 'finished' || event.type === 'progressed') this.progress.wake(event.taskId);
    if (event.type === 'finished' || event.type === 'streamed') this.streams.wake(event.taskId);
  }

  /** A snapshot has replaced the state, so events were missed. */
  stateReplaced(state: ClusterState): void {
    this.finished.wakeFinished(state);
    this.streams.wakeAll();
    this.progress.wakeAll();
    this.attempts.wakeAll();
    this.events.wake();
  }

  wakeAll(): void {
    this.finished.wakeAll();
    this.streams.wakeAll();
    this.progress.wakeAll();
    this.attempts.wakeAll();
    this.events.wake();
  }
}
