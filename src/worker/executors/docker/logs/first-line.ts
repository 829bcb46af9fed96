/**
 * Completes the first line that a new attachment delivers on stdout or stderr. This is part of step
 * 4 in continuation.ts. The worker may attach while the container is in the middle of a line:
 *
 *   the container writes       "loading... done\n"
 *   the attachment delivers               "done\n"
 *
 * Only the engine's log has the beginning, and the engine logs a line only when the line has ended.
 * So the attachment's text is held back until its first line feed, and the whole line is then
 * copied from the engine's log.
 *
 * A long line is the exception, because the engine logs it in parts of LINE_PART_BYTES. Some of
 * those parts may have been copied already, and the line can often be joined before it has ended.
 *
 * The *attachment* is the connection that delivers the container's live output, in chunks called
 * *frames*. The *engine's log* is what Docker has recorded. To *copy* text is to append it to the
 * attempt's output, and to *join* a line is to put its logged beginning before the attached rest.
 *
 * All texts here are decoded as latin1, so that one character stands for one byte.
 */
import type { WallTime } from '../../../../model/time.ts';
import { type Clock, pause } from '../../../../shared/clock.ts';
import type { OutputStream } from '../../exec/launcher.ts';
import { endsWithLineFeed, LINE_FEED, LINE_PART_BYTES, type LogLine } from './frames.ts';
import { type LogReader, MAX_COMPARED_BYTES } from './reader.ts';

/** The engine may log a line a little later than it sends the line to an attachment. */
const LOOKUP_TRIES = 10;
const LOOKUP_PAUSE_MS = 200;
/** A line is searched for in the engine's log from this long before it reached the worker. */
const LOOKUP_WINDOW_MS = 10_000;
/**
 * When the attachment has this much of an unfinished line, the engine has logged at least the first
 * half of that text, because it holds back less than one part. That half can be searched for.
 */
const LONG_LINE_BYTES = 2 * LINE_PART_BYTES;

interface FirstLineOptions {
  readonly stream: OutputStream;
  /** The whole line, or null if the engine had not logged it yet when the sources were compared. */
  readonly loggedText: string | null;
  /** The engine logs the line at this time or later. */
  readonly since: WallTime;
  readonly log: LogReader;
  readonly clock: Clock;
  readonly signal: AbortSignal;
  copyFromLog(line: LogLine): void;
  copyFromAttachment(frame: LogLine): void;
  markGap(reason: string): void;
}

export class FirstLine {
  readonly #options: FirstLineOptions;
  /** What the attachment has delivered of the line so far. */
  #attachedText = '';
  #firstFrameAt: WallTime | null = null;
  /** The parts of a long line that are already copied. The engine gives all parts the same time. */
  #copiedParts: { readonly length: number; readonly loggedAt: WallTime } | null = null;

  constructor(options: FirstLineOptions) {
    this.#options = options;
  }

  /**
   * Call this for everything that the engine has logged on this stream before the attachment.
   * Whatever follows the last line feed there is the beginning of this line.
   */
  noteCopied({ bytes, loggedAt }: LogLine): void {
    const length = (this.#copiedParts?.length ?? 0) + bytes.length;
    this.#copiedParts = endsWithLineFeed(bytes) ? null : { length, loggedAt };
  }

  /**
   * Takes the attachment's next frame. Frames are held back until the line ends, can be joined
   * early, or reaches MAX_COMPARED_BYTES. The result is then `copied`, and the caller must copy all
   * later frames itself.
   */
  async add(frame: LogLine): Promise<'copied' | 'heldBack'> {
    const { bytes, loggedAt } = frame;
    this.#firstFrameAt ??= loggedAt;

    const lineFeedIndex = bytes.indexOf(LINE_FEED);
    if (lineFeedIndex >= 0) {
      this.#attachedText += bytes.toString('latin1', 0, lineFeedIndex + 1);
      await this.finish(loggedAt);
      this.#options.copyFromAttachment({ ...frame, bytes: bytes.subarray(lineFeedIndex + 1) });
      return 'copied';
    }

    const wasShort = this.#attachedText.length < LONG_LINE_BYTES;
    this.#attachedText += bytes.toString('latin1');
    const hasBecomeLong = wasShort && this.#attachedText.length >= LONG_LINE_BYTES;
    if (hasBecomeLong && (await this.#tryJoinUnfinished(loggedAt))) return 'copied';
    if (this.#attachedText.length < MAX_COMPARED_BYTES) return 'heldBack';

    await this.finish(loggedAt);
    return 'copied';
  }

  /** Copies the line from the engine's log. If it is not there, copies the attachment's part. */
  async finish(nowMs: WallTime): Promise<void> {
    const { stream, markGap, copyFromAttachment } = this.#options;
    const isLongEnough = (logged: string): boolean => logged.length >= this.#attachedText.length;
    let text = await this.#waitUntilLogged(nowMs, isLongEnough);

    // LogReader ends every long line with a line feed. Only the attachment shows if there was one.
    const isLong = text.length > LINE_PART_BYTES;
    if (isLong && !this.#attachedText.endsWith('\n')) text = text.replace(/\n$/, '');
    // The logged line is the right one only if it ends with what the attachment has delivered.
    if (text.endsWith(this.#attachedText)) return this.#copyRemainder(text, nowMs);

    markGap("the worker restarted, and the engine's log lacks the beginning of the next line");
    const bytes = Buffer.from(this.#attachedText, 'latin1');
    copyFromAttachment({ stream, bytes, loggedAt: nowMs });
  }

  /**
   * A progress bar may not end its line for hours, so the line is joined before its end. Returns
   * false if the attachment fits several places in the line, as it does in a row of dots.
   */
  async #tryJoinUnfinished(nowMs: WallTime): Promise<boolean> {
    const sample = this.#attachedText.slice(0, LINE_PART_BYTES);
    const hasSample = (text: string): boolean =>
      text.length > LINE_PART_BYTES && text.includes(sample);
    const logged = await this.#waitUntilLogged(nowMs, hasSample);
    if (!hasSample(logged)) return false;

    const offset = logged.indexOf(sample);
    const occursOnce = offset === logged.lastIndexOf(sample);
    if (!occursOnce) return false;

    this.#copyRemainder(logged.slice(0, offset) + this.#attachedText, nowMs);
    return true;
  }

  /** Returns the logged line. Tries a few times while the log does not have enough of it. */
  async #waitUntilLogged(nowMs: WallTime, isEnough: (text: string) => boolean): Promise<string> {
    const { loggedText, clock, signal } = this.#options;
    let text = loggedText ?? (await this.#readFromLog(nowMs));
    for (let tries = 1; !isEnough(text) && tries < LOOKUP_TRIES; tries++) {
      await pause(clock, LOOKUP_PAUSE_MS, signal);
      text = await this.#readFromLog(nowMs);
    }
    return text;
  }

  /** Returns as much of the line as the engine has logged so far. */
  async #readFromLog(nowMs: WallTime): Promise<string> {
    const { log, stream, since } = this.#options;
    const windowBeginsAt = Math.floor(this.#firstFrameAt ?? nowMs) - LOOKUP_WINDOW_MS;
    const searchSince = this.#copiedParts?.loggedAt ?? Math.max(since, windowBeginsAt);

    let text = '';
    for await (const part of log.readSince(searchSince)) {
      if (part.stream === stream) text += part.bytes.toString('latin1');
      if (text.endsWith('\n') || text.length > MAX_COMPARED_BYTES) break;
    }
    return text;
  }

  /** Copies the line's text, without the parts that are already copied. */
  #copyRemainder(text: string, loggedAt: WallTime): void {
    const { stream, copyFromLog } = this.#options;
    const bytes = Buffer.from(text.slice(this.#copiedParts?.length ?? 0), 'latin1');
    copyFromLog({ stream, bytes, loggedAt });
  }
}
