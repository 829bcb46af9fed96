/*
 * A client that waits for 1,000 tasks should not need 1,000 long polls. Instead, the leader keeps a
 * *wait set* with all the tasks that the client waits for, and one poll returns whichever are
 * ready.
 *
 * This is the client's side of that set (docs/decisions/code.md#shared-waits). At most two requests
 * are open: the *poll*, which returns results, and an *update*, which brings the waits that have
 * begun or were given up since the poll left. Each wait is sent once, unless the leader loses the
 * set. Behind a load balancer, overlapping-polls.ts sends copies of a request that may have reached
 * a hung manager.
 */
import { fromProblem, type Problem } from '../../protocol/errors.ts';
import { MAX_ADDED_WAITS, MAX_REMOVED_WAITS } from '../../protocol/routes/tasks.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import type { WaitRequest, WaitResult } from '../../protocol/schemas/waits.ts';
import type { Caller } from '../caller.ts';
import { toErrorCode } from '../errors.ts';
import { OverlappingTransport } from '../transport/overlapping-polls.ts';
import { execute, type RetryContext } from '../transport/retry.ts';

/** The length of a long poll. Proxies must allow 30 s of silence. */
export const POLL_MS = 20_000;
/** How long the client polls for each task separately after its wait set was rejected. */
const UNAVAILABLE_MS = 60_000;
/**
 * If a poll is likely to be copied (overlapping-polls.ts) and there are more new waits than this,
 * the waits are sent in an update instead, so that the copies stay small.
 */
const MAX_COPIED_WAITS = 10;

/**
 * `refused` means that the caller must poll for this task separately. `expired` means that the
 * deadline passed before there was a result.
 */
export type WaitOutcome<Result = TaskView> = Result | 'refused' | 'expired';

interface Wait {
  readonly request: WaitRequest;
  resolve(outcome: WaitOutcome<unknown>): void;
  reject(error: unknown): void;
}

type RequestKind = 'poll' | 'update';

/** One set at the leader, and what has not been sent to it yet. */
class RemoteSet {
  /** Null until the first response. */
  id: string | null = null;
  /** The waits that the leader has yet to hear of. */
  readonly added: Set<Wait>;
  /** The keys of the waits that have ended here, and that the leader has yet to remove. */
  readonly removed: number[] = [];
  /** The requests in flight. */
  readonly open = new Set<RequestKind>();
  /** Aborts those requests when the client gives up this set. */
  readonly dropped = new AbortController();

  constructor(waits: Iterable<Wait>) {
    this.added = new Set(waits);
  }

  /** The body of the next request. */
  takeChanges(willBeCopied: boolean) {
    const add: WaitRequest[] = [];
    const leavesWaitsToUpdate = willBeCopied && this.added.size > MAX_COPIED_WAITS;
    if (!leavesWaitsToUpdate) {
      for (const wait of this.added) {
        this.added.delete(wait);
        add.push(wait.request);
        if (add.length === MAX_ADDED_WAITS) break;
      }
    }

    // Send the newest removals first. Otherwise the poll would return the latest results again.
    const remove = this.removed.splice(-MAX_REMOVED_WAITS);
    return { ...(this.id !== null && { set: this.id }), add, remove };
  }
}

/** `Result` is a page of a stream if the waits have a `streamCursor`, and otherwise the task. */
export class WaitSet<Result = TaskView> {
  readonly #caller: Caller;
  readonly #context: RetryContext;
  readonly #pollMs: number;
  readonly #waits = new Map<number, Wait>();
  #remote = new RemoteSet([]);
  /** A *key* identifies a wait in requests and results. Later waits have higher keys. */
  #nextKey = 0;
  #isScheduled = false;
  /** After the managers have rejected a request, all waits are `refused` until this time. */
  #availableAt = Number.NEGATIVE_INFINITY;

  /**
   * A set whose waits are all `immediate` has a `pollMs` of 0. Its poll returns at once, so new waits
   * go with the next poll, and need no update.
   */
  constructor(caller: Caller, pollMs = POLL_MS) {
    this.#caller = caller;
    this.#pollMs = pollMs;
    this.#context = { ...caller.context, transport: new OverlappingTransport(caller.context) };
  }

  /** Resolves with the result when the wait is ready. Rejects as `getTask` does, or on an abort. */
  wait(
    request: Omit<WaitRequest, 'key'>,
    deadlineAt: number,
    signal: AbortSignal | undefined,
  ): Promise<WaitOutcome<Result>> {
    const { context } = this.#caller;
    // The clock of a test may let long timers fire late, and then also offers an `exact` clock.
    const clock = context.clock.exact ?? context.clock;
    if (clock.nowMs() < this.#availableAt) return Promise.resolve('refused');

    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const key = this.#nextKey++;
      const cleanUp = (): void => {
        timer?.cancel();
        signal?.removeEventListener('abort', onAbort);
        this.#waits.delete(key);
        const wasUnsent = this.#remote.added.delete(wait);
        if (!wasUnsent) this.#remote.removed.push(key);
        this.#schedule();
      };

      const wait: Wait = {
        request: { key, ...request },
        resolve(outcome) {
          cleanUp();
          resolve(outcome as WaitOutcome<Result>);
        },
        reject(error) {
          cleanUp();
          reject(error);
        },
      };
      const onAbort = (): void => wait.reject(signal?.reason);
      const timer = Number.isFinite(deadlineAt)
        ? clock.after(Math.max(0, deadlineAt - clock.nowMs()), () => wait.resolve('expired'))
        : null;

      signal?.addEventListener('abort', onAbort);
      this.#waits.set(key, wait);
      this.#remote.added.add(wait);
      this.#schedule();
    });
  }

  /** Defers the next request, so that the changes of one pass of the event loop share it. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#caller.context.clock.soon(() => {
      this.#isScheduled = false;
      this.#sendChanges();
    });
  }

  #sendChanges(): void {
    const { id, open, added, removed } = this.#remote;
    if (this.#waits.size === 0) {
      // An open request would keep the process alive.
      if (open.size > 0) this.#replaceRemote();
      return;
    }

    if (!open.has('poll')) void this.#send('poll');

    const canUpdate = this.#pollMs > 0 && id !== null && !open.has('update');
    const hasChangesLeft = added.size + removed.length > 0;
    if (canUpdate && hasChangesLeft) void this.#send('update');
  }

  /** Never rejects. */
  async #send(kind: RequestKind): Promise<void> {
    const remote = this.#remote;
    const nextKeyAtSend = this.#nextKey;
    const query = kind === 'poll' ? { wait: this.#pollMs } : {};
    const isLongPoll = kind === 'poll' && this.#pollMs > 0;
    const willBeCopied = isLongPoll && remote.id !== null && this.#context.managers.mayBeBalanced;
    remote.open.add(kind);

    try {
      const result = await execute(
        this.#context,
        'pollWaits',
        { params: {}, query, body: remote.takeChanges(willBeCopied) },
        {
          attemptMs: this.#caller.limitsFor(query.wait).attemptMs,
          timeoutMs: this.#caller.limitsFor(this.#pollMs).timeoutMs,
          signal: remote.dropped.signal,
        },
      );
      if (remote !== this.#remote) return;
      if (result.kind === 'rejected') {
        this.#onRejected(result.problem);
      } else {
        remote.id = result.response.set;
        for (const waitResult of result.response.results) this.#onResult(waitResult);
      }
    } catch (error) {
      if (remote !== this.#remote) return;
      this.#onFailed(error, nextKeyAtSend);
    }

    remote.open.delete(kind);
    this.#schedule();
  }

  #onResult({ key, task, stream, error }: WaitResult): void {
    const wait = this.#waits.get(key);
    // If the wait has ended here, remove it from the leader's set again. The first removal may have
    // overtaken the request that added the wait.
    if (wait === undefined) this.#remote.removed.push(key);
    else if (error === undefined) wait.resolve(stream ?? task);
    else if (error.code === 'overloaded') wait.resolve('refused');
    else wait.reject(fromProblem({ ...error, code: toErrorCode(error) }));
  }

  /** Rejects the waits that began before the failed request. Later waits still have time left. */
  #onFailed(error: unknown, nextKeyAtSend: number): void {
    for (const [key, wait] of this.#waits) {
      if (key < nextKeyAtSend) wait.reject(error);
    }
    this.#replaceRemote();
  }

  #onRejected(problem: Problem): void {
    const isTokenRejected = problem.status === 401;
    if (isTokenRejected) {
      for (const wait of this.#waits.values()) wait.reject(fromProblem(problem));
    } else if (problem.code !== 'waitSetNotFound') {
      // Fall back to separate polls for a while. The cause may be a proxy that forbids the route,
      // or a single task that cannot be read.
      this.#availableAt = this.#caller.context.clock.nowMs() + UNAVAILABLE_MS;
      for (const wait of this.#waits.values()) wait.resolve('refused');
    }
    this.#replaceRemote();
  }

  /** Aborts the open requests. The next poll creates a new set with all current waits. */
  #replaceRemote(): void {
    this.#remote.dropped.abort();
    this.#remote = new RemoteSet(this.#waits.values());
  }
}
