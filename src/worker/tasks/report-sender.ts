import type { RegisterResponse, ReportsResponse } from '../../protocol/schemas/workers.ts';
import type { RequestResult } from '../../protocol/transport.ts';
import { pause, type Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import { jitter, type Random } from '../../shared/random.ts';
import type { LeaderAccess } from '../connection/call-leader.ts';
import { CALL_TIMEOUT_MS, describeFailure, type ReportedItem } from '../connection/port.ts';
import { createOutcome, toReportedResult } from '../executors/executor.ts';
import type { Volumes } from '../volumes/volumes.ts';
import type { Attempts } from './attempts.ts';
import type { FinishedEpochs } from './reconcile.ts';
import { isProgress, type Outbox } from './reports.ts';

/**
 * The parts of a worker that its session uses. `nodeId` and `connection` can change while the
 * worker runs, so they are read at each use.
 */
export interface SessionParts extends LeaderAccess {
  readonly attempts: Attempts;
  readonly outbox: Outbox;
  readonly volumes: Volumes;
  readonly random: Random;
  readonly logger: Logger;
}

export interface ReportStats {
  reports: number;
  items: number;
}

/**
 * Why the worker stops sending reports to a manager:
 * - lost: the manager does not lead any more, or cannot be reached.
 * - unregistered: the manager does not know the node.
 * - superseded: the node has a newer session.
 */
export type ReportsEnd = 'lost' | 'unregistered' | 'superseded';

/** The limits of one report. */
export const MAX_REPORT_ITEMS = 1000;
export const MAX_REPORT_BYTES = 4 << 20;
/** Progress alone causes a report at most this often. */
const PROGRESS_MS = 200;
const RETRY_MS = 100;
/** After this many reports in a row that were not accepted, the worker looks for another leader. */
const MAX_FAILURES = 5;
/** The results that were reported in place of rejected ones. They are not replaced again. */
const substitutes = new WeakSet<object>();
const isSubstitute = (result?: object | null): boolean => result != null && substitutes.has(result);

/** Sends what is in the outbox to the leader, one report at a time. */
export class ReportSender {
  readonly #parts: SessionParts;
  readonly #finishedEpochs: FinishedEpochs;
  readonly #stats: ReportStats;
  /** Set while the sender waits for something to send. */
  #endWait: (() => void) | null = null;
  #progressTimer: Timer | null = null;
  #sentAt = Number.NEGATIVE_INFINITY;
  /** Halved while a manager rejects the whole report, to find the item that it rejects. */
  #maxItems = MAX_REPORT_ITEMS;

  constructor(parts: SessionParts, finishedEpochs: FinishedEpochs, stats: ReportStats) {
    this.#parts = parts;
    this.#finishedEpochs = finishedEpochs;
    this.#stats = stats;
    parts.outbox.onItem = (urgent, expectsWrite) => this.#onItem(urgent, expectsWrite);
  }

  /** Runs until `signal` is aborted, or until this manager does not accept reports any more. */
  async run(
    leader: string,
    { session }: RegisterResponse,
    signal: AbortSignal,
  ): Promise<ReportsEnd> {
    const { outbox, clock, random } = this.#parts;
    signal.addEventListener('abort', () => this.#wakeSoon(), { once: true });

    let failures = 0;
    while (!signal.aborted) {
      await this.#waitForItems();
      if (signal.aborted) break;
      if (outbox.size === 0) continue;

      const items = outbox.take(this.#maxItems, MAX_REPORT_BYTES);
      this.#sentAt = clock.nowMs();
      const { nodeId, connection } = this.#parts;
      const body = this.#createBody(session, items);
      const input = { params: { id: nodeId }, query: {}, body };

      const result = await connection.call(leader, 'reportNode', input, {
        timeoutMs: CALL_TIMEOUT_MS,
        signal,
      });
      if (result.kind === 'ok' && result.response.verdicts.length === items.length) {
        if (body.volumes !== undefined) this.#parts.volumes.generations.acknowledge(body.volumes);
        this.#onResponse(items, result.response);
        failures = 0;
        continue;
      }

      outbox.requeue();
      if (signal.aborted) break;
      const end = this.#onFailure(leader, items, result);
      if (end !== null) return end;

      const problem = result.kind === 'rejected' ? result.problem : null;
      if (problem?.code !== 'overloaded') failures++;
      if (failures >= MAX_FAILURES) {
        connection.markFailed(leader, `accepted none of ${failures} reports`);
        return 'lost';
      }

      // Do not pause. The next report will have different items, and other attempts are waiting for
      // their writes.
      if (problem?.code === 'invalidRequest') continue;
      const retryAfterMs = problem?.retryAfterMs ?? RETRY_MS;
      await pause(clock, retryAfterMs + jitter(random, retryAfterMs), signal);
    }
    return 'lost';
  }

  /** A report also carries the new write counters of volumes, and the run times of handlers. */
  #createBody(session: RegisterResponse['session'], items: ReportedItem[]) {
    const volumes = this.#parts.volumes.generations.listUnreported();
    const runTimes = this.#parts.attempts.prefetched.takeRunTimes();
    return { session, items, ...(volumes && { volumes }), ...(runTimes && { runTimes }) };
  }

  #onResponse(items: readonly ReportedItem[], response: ReportsResponse): void {
    const { verdicts, revision } = response;
    const { attempts, outbox, logger } = this.#parts;
    this.#stats.reports++;
    this.#stats.items += items.length;
    this.#maxItems = Math.min(MAX_REPORT_ITEMS, this.#maxItems * 2);
    outbox.acknowledge(response);

    for (let index = 0; index < items.length; index++) {
      const { taskId, epoch, state } = items[index] as ReportedItem;
      const verdict = verdicts[index];
      if (state !== 'running') this.#finishedEpochs.add(epoch, revision);
      // These two verdicts mean that the cluster no longer counts the attempt.
      if (verdict !== 'superseded' && verdict !== 'unknown') continue;
      logger.log('info', 'the cluster did not accept the report of an attempt', {
        taskId,
        epoch,
        state,
        verdict,
      });
      if (state === 'running') attempts.stop(epoch, 'superseded');
    }
  }

  /** Returns why reports to this manager must end, or null if the report can be sent again. */
  #onFailure(
    leader: string,
    items: readonly ReportedItem[],
    result: RequestResult<'reportNode'>,
  ): ReportsEnd | null {
    const { connection, logger } = this.#parts;
    if (result.kind === 'unreachable') {
      connection.markFailed(leader, describeFailure(result));
      return 'lost';
    }
    if (result.kind === 'ok') {
      const { verdicts } = result.response;
      logger.log('error', 'a manager responded to a report with the wrong number of verdicts', {
        leader,
        items: items.length,
        verdicts: verdicts.length,
      });
      return null;
    }

    const { code, detail } = result.problem;
    switch (code) {
      case 'sessionSuperseded':
        return 'superseded';
      case 'nodeNotFound':
        return 'unregistered';
      case 'noLeader':
      case 'shuttingDown':
        connection.markFailed(leader, describeFailure(result));
        return 'lost';
      case 'invalidRequest':
      case 'bodyTooLarge':
        this.#isolateRejected(items, detail);
        return null;
      // overloaded, outcomeUnknown, internal: the same report is sent again later.
      default:
        return null;
    }
  }

  /**
   * Keeps an item that the managers always reject from blocking the other items. Reports are halved
   * until the item is sent alone.
   */
  #isolateRejected(items: readonly ReportedItem[], detail: string): void {
    const [first] = items;
    if (items.length > 1) this.#maxItems = Math.max(1, items.length >> 1);
    else if (first !== undefined) this.#replaceOrDrop(first, detail);
  }

  /**
   * Replaces a rejected outcome by a plain failure, which is dropped if it is rejected too. Any
   * other rejected item is dropped at once.
   */
  #replaceOrDrop(item: ReportedItem, detail: string): void {
    const { outbox, logger } = this.#parts;
    const { taskId, epoch } = item;
    logger.log('error', 'a manager rejected the report of an attempt', { taskId, epoch, detail });

    // The outcome of the attempt may be waiting behind this progress, and must still be sent.
    if (isProgress(item)) {
      outbox.dropProgress(epoch);
      return;
    }

    const error = `the report of this attempt was rejected: ${detail}`.slice(0, 1000);
    // A handler is waiting for this write to its task's history, and is told why it has failed.
    if (item.state === 'running' && item.write !== undefined) {
      // The worker does not validate the options of children, so they are the likely cause.
      const hasChildren = item.write.entries.some(({ kind }) => kind === 'children');
      outbox.drop(epoch, { verdict: hasChildren ? 'childRefused' : 'tooLarge', error });
      return;
    }

    if (item.state === 'running' || isSubstitute(item.result)) {
      outbox.drop(epoch);
      return;
    }

    const failed = createOutcome('failed', { error });
    const result = toReportedResult(failed.result);
    substitutes.add(result);
    outbox.end({ taskId, epoch, state: failed.state, result }, failed.bytes);
  }

  /** Resolves when it is time to send a report, or when the session is over. */
  #waitForItems(): Promise<void> {
    return new Promise((resolve) => {
      this.#endWait = resolve;
      const { size, onlyExpectsWrites } = this.#parts.outbox;
      if (size > 0) this.#onItem(!onlyExpectsWrites, onlyExpectsWrites);
    });
  }

  /** Sends urgent items on the next iteration. PERF: only the other items need a timer. */
  #onItem(urgent: boolean, expectsWrite = false): void {
    if (this.#endWait === null) return;
    const { clock, connection } = this.#parts;
    const waitsFrom = expectsWrite ? clock.nowMs() : this.#sentAt;
    const waitMs = urgent
      ? 0
      : waitsFrom + (connection.progressIntervalMs ?? PROGRESS_MS) - clock.nowMs();
    if (waitMs <= 0) this.#wakeSoon();
    else this.#progressTimer ??= clock.after(waitMs, () => this.#wakeSoon());
  }

  #wakeSoon(): void {
    this.#progressTimer?.cancel();
    this.#progressTimer = null;
    if (this.#endWait !== null) this.#parts.clock.soon(this.#endWait);
    this.#endWait = null;
  }
}
