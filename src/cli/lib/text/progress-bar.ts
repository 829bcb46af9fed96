import { systemClock, type Timer } from '../../../shared/clock.ts';
import {
  colorize,
  formatCount,
  formatDuration,
  isTerminal,
  terminalWidth,
} from '../../../terminal/output.ts';
import { EndEstimate } from './end-estimate.ts';

/** When the progress first appears, and how often it is updated with and without a terminal. */
const SILENT_MS = 1000;
const DRAW_MS = 100;
const LINE_MS = 3000;

const CLEAR_LINE = '\r\u001b[2K';
const MIN_BAR_WIDTH = 8;
const MAX_BAR_WIDTH = 30;
/**
 * Two brackets, two spaces, and the last column, which stays empty so that the line cannot wrap.
 */
const BAR_MARGIN = 5;

export interface ProgressSnapshot {
  readonly done: number;
  readonly total?: number | null;
  readonly note?: string;
  /** Whether the work is under way. If this is given, the bar estimates its end. */
  readonly isAtWork?: boolean;
}

/**
 * Shows the progress of long work: a bar on a terminal, otherwise a line every few seconds. Shows
 * nothing for work that takes less than a second. Calls `snapshot` for each update.
 */
export class ProgressBar {
  readonly #label: string;
  readonly #snapshot: () => ProgressSnapshot;
  readonly #stream = process.stderr;
  readonly #startedAt = systemClock.nowMs();
  readonly #estimate = new EndEstimate();
  /** Null after `stop`. */
  #timer: Timer | null = null;
  #isOnScreen = false;

  constructor(label: string, snapshot: () => ProgressSnapshot) {
    this.#label = label;
    this.#snapshot = snapshot;
    this.#estimateLeftMs(snapshot());
    this.#scheduleDraw(SILENT_MS);
  }

  /** Prints a line above the bar. */
  log(line: string, stream: NodeJS.WriteStream = this.#stream): void {
    this.#clear();
    stream.write(`${line}\n`);
    const hasBar = isTerminal(this.#stream) && this.#timer !== null;
    if (hasBar && systemClock.nowMs() - this.#startedAt >= SILENT_MS) this.#draw();
  }

  /** Removes the bar. */
  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
    this.#clear();
  }

  #scheduleDraw(ms: number): void {
    this.#timer = systemClock.after(ms, () => {
      this.#draw();
      this.#scheduleDraw(isTerminal(this.#stream) ? DRAW_MS : LINE_MS);
    });
  }

  #estimateLeftMs({ done, total, isAtWork }: ProgressSnapshot): number | null {
    if (isAtWork === undefined || total == null) return null;
    return this.#estimate.update(done, total, isAtWork, systemClock.nowMs());
  }

  #draw(): void {
    const snapshot = this.#snapshot();
    const elapsedMs = systemClock.nowMs() - this.#startedAt;
    const line = formatProgressLine(
      this.#label,
      snapshot,
      elapsedMs,
      isTerminal(this.#stream) ? terminalWidth(this.#stream) : null,
      this.#estimateLeftMs(snapshot),
    );

    if (!isTerminal(this.#stream)) {
      this.#stream.write(`${line}\n`);
      return;
    }
    this.#stream.write(CLEAR_LINE + colorize(this.#stream, 'cyan', line));
    this.#isOnScreen = true;
  }

  #clear(): void {
    if (!this.#isOnScreen) return;
    this.#stream.write(CLEAR_LINE);
    this.#isOnScreen = false;
  }
}

/** With `width` null the line has no bar. */
export function formatProgressLine(
  label: string,
  { done, total = null, note = '' }: ProgressSnapshot,
  elapsedMs: number,
  width: number | null,
  leftMs: number | null = null,
): string {
  const share = total === null || total === 0 ? null : Math.min(1, done / total);
  const numbers = total === null ? formatCount(done) : `${formatCount(done)}/${formatCount(total)}`;
  const percent = share === null ? '' : ` ${Math.floor(share * 100)}%`;
  let tail = `${numbers}${percent}  ${formatDuration(elapsedMs)}`;
  if (leftMs !== null) tail += `, about ${formatDuration(Math.ceil(leftMs / 1000) * 1000)} left`;
  if (note !== '') tail += `  ${note}`;
  if (width === null) return `${label}: ${tail}`;

  const barWidth = Math.min(MAX_BAR_WIDTH, width - label.length - tail.length - BAR_MARGIN);
  if (share === null || barWidth < MIN_BAR_WIDTH)
    return `${label} ${tail}`.slice(0, Math.max(0, width - 1));
  const filled = Math.round(share * barWidth);
  return `${label} [${'#'.repeat(filled)}${'-'.repeat(barWidth - filled)}] ${tail}`;
}
