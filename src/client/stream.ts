import { setMaxListeners } from 'node:events';
import { parsePayload, toBigInt } from '../model/util/json-numbers.ts';
import type { StreamPage } from '../protocol/schemas/task-streams.ts';
import type { TaskView } from '../protocol/schemas/tasks.ts';
import type { Caller } from './caller.ts';
import type { Followers } from './tasks/log-polls.ts';
import { throwUnlessOutage } from './tasks/wait.ts';
import { POLL_MS, WaitSet } from './tasks/wait-set.ts';

/** The options of `stream`. */
export interface StreamOptions {
  /** With false, the iteration stops after the chunks that are stored now. Default: true. */
  readonly follow?: boolean;
  /** When the signal aborts, the iteration throws its reason. The task continues. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * An event of a task's stream. `chunk` has a `value` that a step has passed to `emit`. `reset`
 * means that the chunks which you have received from this step no longer count, because the step is
 * being tried again or a later step has replaced it. In a handler without steps, `step` is
 * `'(handler)'`. `end` is the last event, and has the finished task, which may have failed.
 */
export type StreamEvent<Chunk = unknown> =
  | { readonly type: 'chunk'; readonly step: string; readonly value: Chunk }
  | { readonly type: 'reset'; readonly step: string }
  | { readonly type: 'end'; readonly task: TaskView };

/**
 * Reads the streams of one client. A reader fetches pages until it has caught up. From then on, it
 * waits in a wait set, so that all the live readers of a client share one long poll. A reader asks
 * for a page only when its caller has consumed the previous page, so a slow caller needs no buffer.
 */
export class StreamReader {
  readonly #caller: Caller;
  /** Limits the long polls of readers that cannot use the wait set. */
  readonly #followers: Followers;
  /** If set, a reader throws when no manager responds in time, instead of trying again. */
  readonly #endsInOutage: boolean;
  /** `waitFor` has another set, so that its results never queue behind chunks. */
  readonly #waits: WaitSet<StreamPage>;

  constructor(caller: Caller, followers: Followers, endsInOutage: boolean) {
    this.#caller = caller;
    this.#followers = followers;
    this.#endsInOutage = endsInOutage;
    this.#waits = new WaitSet(caller);
  }

  /** See Client.stream. */
  async *read(id: string, { follow = true, signal }: StreamOptions): AsyncGenerator<StreamEvent> {
    // A program can use one signal for many readers, which is not a leak.
    if (signal instanceof AbortSignal) setMaxListeners(Number.MAX_SAFE_INTEGER, signal);
    const stepsWithChunks = new Set<string>();
    // Only the last page of a stream has `task`, which is the finished task.
    let page: StreamPage | null = null;

    do {
      page = await this.#getNextPage(id, page, signal);
      for (const event of toEvents(page, stepsWithChunks)) {
        signal?.throwIfAborted();
        yield event;
      }
    } while (page.task === undefined && (follow || page.hasMore));
  }

  /** Like `waitFor`, a reader keeps trying for as long as the cluster has no leader. */
  async #getNextPage(id: string, previous: StreamPage | null, signal?: AbortSignal) {
    for (;;) {
      signal?.throwIfAborted();
      try {
        if (previous === null) return await this.#fetch(id, {}, signal);
        if (previous.hasMore) return await this.#fetch(id, { cursor: previous.cursor }, signal);
        return await this.#waitForPage(id, previous.cursor, signal);
      } catch (error) {
        signal?.throwIfAborted();
        throwUnlessOutage(error, id, this.#caller.context.managers, this.#endsInOutage);
      }
    }
  }

  async #waitForPage(id: string, cursor: string, signal?: AbortSignal): Promise<StreamPage> {
    const request = { taskId: id, streamCursor: cursor };
    const outcome = await this.#waits.wait(request, Number.POSITIVE_INFINITY, signal);
    if (typeof outcome === 'object') return outcome;

    // The leader or a proxy has refused the shared wait, so this reader needs a poll of its own.
    return this.#followers.poll(
      (mayWait) => this.#fetch(id, mayWait ? { cursor, wait: POLL_MS } : { cursor }, signal),
      (page) => page.cursor !== cursor || page.task !== undefined,
      signal,
    );
  }

  #fetch(id: string, query: { cursor?: string; wait?: number }, signal?: AbortSignal) {
    const limits = { ...this.#caller.limitsFor(query.wait), ...(signal && { signal }) };
    return this.#caller.request('getStream', { params: { id }, query }, limits);
  }
}

/** A reader only gets a reset for the steps of which it has chunks. Updates `stepsWithChunks`. */
function* toEvents(page: StreamPage, stepsWithChunks: Set<string>): Generator<StreamEvent> {
  // The stream has begun anew, as after `continueAsNew`, so all earlier chunks are withdrawn.
  if (page.isRestarted) {
    for (const step of stepsWithChunks) yield { type: 'reset', step };
    stepsWithChunks.clear();
  }

  for (const { type, step, values, json } of page.items) {
    if (type === 'chunks') {
      stepsWithChunks.add(step);
      const chunks = json === undefined ? values : (parsePayload(json, toBigInt) as unknown[]);
      for (const value of chunks) yield { type: 'chunk', step, value };
    } else if (stepsWithChunks.delete(step)) {
      yield { type: 'reset', step };
    }
  }

  if (page.task !== undefined) yield { type: 'end', task: page.task };
}
