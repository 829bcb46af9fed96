import { pause } from '../../client/retry.js';
import type { Clock, Timer } from '../../clock.js';
import type { Logger } from '../../logger.js';
import type { CallResult } from '../../protocol/transport.js';
import type { RegisterAnswer, ReportsAnswer } from '../../protocol/worker-schemas.js';
import { jitter, type Random } from '../../random.js';
import type { Attempts } from './attempts.js';
import { ending, reported } from '../executors/executor.js';
import { BYTES_MAX, ITEMS_MAX } from './last-report.js';
import type { LinePort } from '../connection/port.js';
import type { EndedEpochs } from './reconcile.js';
import type { Outbox, ReportItem } from './reports.js';

/** `nodeId` and `line` can change while the worker runs, so they are read at each use. */
export interface ReportSenderOptions {
  readonly nodeId: string;
  readonly line: LinePort;
  readonly attempts: Attempts;
  readonly outbox: Outbox;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

export interface ReportStats {
  reports: number;
  items: number;
}

/**
 * Why reports to a manager end. lost: it does not lead any more, or cannot be reached.
 * unregistered: it does not know the node. superseded: the node has a newer session.
 */
export type ReportsEnd = 'lost' | 'unregistered' | 'superseded';

const TIMEOUT_MS = 3000;
/** Progress alone causes a report at most this often. */
const PROGRESS_MS = 200;
const RETRY_MS = 100;
/** After this many reports in a row that were not accepted, the worker looks for another leader. */
const FAILURES_MAX = 5;
const REFUSED = 'the report of this attempt was refused:';

/** Sends what is in the outbox to the leader, one report at a time. */
export class ReportSender {
  readonly #options: ReportSenderOptions;
  readonly #endedEpochs: EndedEpochs;
  readonly #stats: ReportStats;
  /** Set while the sender waits for something to send. */
  #endWait: (() => void) | null = null;
  #progressTimer: Timer | null = null;
  #sentMs = Number.NEGATIVE_INFINITY;
  /** Halved while a manager refuses the whole report, to find the item that it refuses. */
  #itemsMax = ITEMS_MAX;

  constructor(options: ReportSenderOptions, endedEpochs: EndedEpochs, stats: ReportStats) {
    this.#options = options;
    this.#endedEpochs = endedEpochs;
    this.#stats = stats;
    options.outbox.onItem = (urgent) => this.#onItem(urgent);
  }

  /** Runs until `over` is aborted, or until this manager does not accept reports any more. */
  async run(leader: string, { session }: RegisterAnswer, over: AbortSignal): Promise<ReportsEnd> {
    const { outbox, clock, random } = this.#options;
    over.addEventListener('abort', () => this.#wakeSoon(), { once: true });
    let failures = 0;
    while (!over.aborted) {
      await this.#waitForItems();
      if (over.aborted) break;
      if (outbox.size === 0) continue;
      const items = outbox.take(this.#itemsMax, BYTES_MAX);
      this.#sentMs = clock.nowMs();
      const { nodeId, line } = this.#options;
      const input = { params: { id: nodeId }, query: {}, body: { session, items } };
      const result = await line.call(leader, 'reportNode', input, {
        timeoutMs: TIMEOUT_MS,
        signal: over,
      });
      if (result.kind === 'ok' && result.answer.verdicts.length === items.length) {
        this.#onAnswer(items, result.answer);
        failures = 0;
        continue;
      }
      outbox.putBack();
      if (over.aborted) break;
      const end = this.#onFailure(leader, items, result);
      if (end !== null) return end;
      if (++failures >= FAILURES_MAX) {
        line.failed(leader, `accepted none of ${failures} reports`);
        return 'lost';
      }
      const retryAfterMs =
        result.kind === 'refused' ? (result.problem.retryAfterMs ?? RETRY_MS) : RETRY_MS;
      await pause(clock, retryAfterMs + jitter(random, retryAfterMs), over);
    }
    return 'lost';
  }

  #onAnswer(items: readonly ReportItem[], { verdicts, revision }: ReportsAnswer): void {
    const { attempts, outbox, logger } = this.#options;
    this.#stats.reports++;
    this.#stats.items += items.length;
    this.#itemsMax = Math.min(ITEMS_MAX, this.#itemsMax * 2);
    outbox.answered();
    for (let at = 0; at < items.length; at++) {
      const { taskId, epoch, state } = items[at] as ReportItem;
      const verdict = verdicts[at];
      if (state !== 'running') this.#endedEpochs.add(epoch, revision);
      if (verdict === 'accepted') continue;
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
    items: readonly ReportItem[],
    result: CallResult<'reportNode'>,
  ): ReportsEnd | null {
    const { line, logger } = this.#options;
    if (result.kind === 'unreachable') {
      line.failed(leader, `not reached (${result.reason})`);
      return 'lost';
    }
    if (result.kind === 'ok') {
      const { verdicts } = result.answer;
      logger.log('error', 'a manager answered a report with the wrong number of verdicts', {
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
        line.failed(leader, `${code} (${detail})`);
        return 'lost';
      case 'invalidRequest':
      case 'bodyTooLarge':
        this.#isolateRefused(items, detail);
        return null;
      // overloaded, outcomeUnknown, internal: the same report is sent again later.
      default:
        return null;
    }
  }

  /**
   * An item that managers always refuse must not block the others. Smaller reports find it. It is
   * then replaced by a plain failure, and dropped if that is refused, too.
   */
  #isolateRefused(items: readonly ReportItem[], detail: string): void {
    const { outbox, logger } = this.#options;
    if (items.length > 1) {
      this.#itemsMax = Math.max(1, items.length >> 1);
      return;
    }
    const item = items[0];
    if (item === undefined) return;
    const { taskId, epoch } = item;
    logger.log('error', 'a manager refused the report of an attempt', { taskId, epoch, detail });
    const failed = ending('failed', { error: `${REFUSED} ${detail}`.slice(0, 1000) });
    if (item.state !== 'running' && item.result?.error?.startsWith(REFUSED) !== true)
      outbox.end(
        { taskId, epoch, state: failed.state, result: reported(failed.result) },
        failed.bytes,
      );
    else outbox.drop(epoch);
  }

  /** Resolves when an item should leave, or when the session is over. */
  #waitForItems(): Promise<void> {
    return new Promise((resolve) => {
      this.#endWait = resolve;
      if (this.#options.outbox.size > 0) this.#onItem(true);
    });
  }

  /**
   * An urgent item leaves when the event loop has finished the work at hand. PERF: only progress
   * needs a timer, so an idle worker has none.
   */
  #onItem(urgent: boolean): void {
    if (this.#endWait === null) return;
    const { clock } = this.#options;
    const waitMs = urgent ? 0 : this.#sentMs + PROGRESS_MS - clock.nowMs();
    if (waitMs <= 0) this.#wakeSoon();
    else this.#progressTimer ??= clock.after(waitMs, () => this.#wakeSoon());
  }

  #wakeSoon(): void {
    this.#progressTimer?.cancel();
    this.#progressTimer = null;
    if (this.#endWait !== null) this.#options.clock.soon(this.#endWait);
    this.#endWait = null;
  }
}
