/**
 * Continues the stored log of a Docker container after a restart of the worker, without reading the
 * engine's whole log (docs/decisions/worker.md).
 *
 * 1. Find the end of the stored log in the engine's log.
 * 2. Attach to the container, and find the beginning of the attachment in the engine's log.
 * 3. Copy the lines between these two places from the engine's log. If the container has exited,
 *    copy the rest of that log instead, and stop.
 * 4. Copy the attachment. The first line of each stream is taken from the engine's log instead,
 *    because the container may have written the beginning of that line before the attachment.
 *
 * Nothing is written before both places are certain (log-overlap.ts), so the caller can still fall
 * back on the whole log.
 */
import type { WallTime } from '../../../model/time.js';
import { type Clock, pause } from '../../../shared/clock.js';
import type { OutputStream } from '../exec/launcher.js';
import type { AttemptOutput, StoredEnd } from '../output.js';
import { DockerApiError, type DockerClient, type LogRange } from './client.js';
import { LINE_PART_BYTES, type LogLine, parseLogFrame, readFrames } from './log-frames.js';
import {
  countStored,
  countUnattached,
  type Line,
  splitLines,
  TOLERANCE_MS,
} from './log-overlap.js';

const STREAMS = ['stdout', 'stderr'] as const;
/**
 * How many lines are read from the end of the log before resorting to `since`. Docker finds the
 * last lines at once, whereas it decodes the whole log to answer a request with `since`.
 */
const TAIL_LINES = 100;
/** The most output of one source that is held in memory to be compared. */
const MAX_COMPARED_BYTES = 2 << 20;
/** The engine may log a line a little later than it sends the line to an attachment. */
const LOOKUP_TRIES = 10;
const LOOKUP_PAUSE_MS = 200;
/** How much earlier than its arrival here the engine may have logged a line that is looked up. */
const LOOKUP_WINDOW_MS = 10_000;
/** When the attachment has this much of an unfinished line, the engine has logged half of it. */
const LONG_LINE_BYTES = 2 * LINE_PART_BYTES;
const LINE_FEED = Buffer.from('\n');

type ByStream<Value> = Record<OutputStream, Value>;

/** A place in the engine's log: so many bytes of each stream after the time `since`. */
interface LogPosition {
  readonly since: WallTime;
  readonly bytes: ByStream<number>;
}

const END_OF_LOG: LogPosition = {
  since: Number.POSITIVE_INFINITY,
  bytes: { stdout: 0, stderr: 0 },
};

/** The first line of a stream in the attachment, until that line has been copied. */
interface FirstLine {
  /** The whole line, if it was in the engine's log when the attachment was compared. */
  readonly logged: string | null;
  /** The engine logs the line at this time or later. */
  readonly since: WallTime;
  /** The parts of a long line that step 3 has copied. The engine gives all parts the same time. */
  copied: { readonly length: number; readonly loggedAt: WallTime } | null;
  /** The part of the line that the attachment has delivered so far, beginning at `beganAt`. */
  text: string;
  beganAt: WallTime | null;
}

export interface ContinuationOptions {
  readonly docker: Pick<DockerClient, 'attach' | 'inspect' | 'logs' | 'wait'>;
  readonly id: string;
  readonly output: AttemptOutput;
  readonly clock: Clock;
  /** Ends all requests. The caller must abort it if `run` resolves with false. */
  readonly signal: AbortSignal;
  copy(line: LogLine): void;
  markGap(reason: string): void;
  /** Called for each frame that is read from the engine's log, even if the frame is not copied. */
  noteProgress(): void;
}

export class LogContinuation {
  readonly #options: ContinuationOptions;
  /** For each stream, the beginning of a line with which the stored log ends. */
  readonly #storedOpen: ByStream<string> = { stdout: '', stderr: '' };
  readonly #firstLines = new Map<OutputStream, FirstLine>();
  /** The time of the first line that was compared with the stored log. */
  #firstComparedAt: WallTime | undefined;

  constructor(options: ContinuationOptions) {
    this.#options = options;
  }

  /**
   * Resolves with true when the container has exited and all its output is copied. Resolves with
   * false, and has written nothing, if the log cannot be continued exactly.
   */
  async run(stored: StoredEnd): Promise<boolean> {
    const { docker, id, clock, signal } = this.#options;
    const from = await this.#findStoredEnd(stored);
    if (from === null) return false;

    const requestedAt = Math.floor(clock.wallMs());
    const stream = await docker.attach(id, signal).catch((error: unknown) => {
      // Docker refuses to attach to a paused container.
      if (error instanceof DockerApiError) return null;
      throw error;
    });
    if (stream === null) return false;
    const attachment = new Attachment(stream, clock);
    const attachedAt = clock.wallMs();

    // If the container exited just before the attach, the stream never ends.
    if ((await docker.inspect(id)).State.Status === 'exited') {
      await this.#copyBetween(from, END_OF_LOG);
      return true;
    }

    await pause(clock, 2 * TOLERANCE_MS, signal);
    const to = await this.#findAttachment(attachment, requestedAt, attachedAt);
    if (to === null) return false;

    await this.#copyBetween(from, to);
    await this.#copyAttachment(attachment);
    return true;
  }

  async #findStoredEnd({ parts, isWhole, writtenAt }: StoredEnd): Promise<LogPosition | null> {
    const stored = splitLines(
      parts.map(({ stream, bytes, time }) => ({ stream, bytes, loggedAt: time ?? 0 })),
    );
    const lastLineAt = Math.max(...STREAMS.map((stream) => stored[stream].lines.at(-1)?.at ?? 0));
    if (lastLineAt === 0) return null;

    const since = lastLineAt - 2 * TOLERANCE_MS;
    const chunks = await this.#collect(since, writtenAt + TOLERANCE_MS);
    if (chunks === null) return null;
    this.#firstComparedAt = chunks[0]?.loggedAt;

    const logged = splitLines(chunks);
    const bytes = { stdout: 0, stderr: 0 };
    let hasOverlap = false;
    for (const stream of STREAMS) {
      const { lines, open } = stored[stream];
      // The engine may have logged parts of a long line at any earlier time.
      if (open.length >= LINE_PART_BYTES || (!isWhole && lines.length === 0 && open !== ''))
        return null;

      const masked = logged[stream].lines.map(({ text, at }) => ({ text: this.#mask(text), at }));
      // Unless the whole stored log was read, its first line may lack its beginning.
      const count = countStored(lines.slice(isWhole ? 0 : 1), masked, { lastLineAt, writtenAt });
      if (count === null) return null;
      hasOverlap ||= count > 0;
      bytes[stream] = sumLengths(logged[stream].lines.slice(0, count));
      this.#storedOpen[stream] = open;
    }

    return hasOverlap ? { since, bytes } : null;
  }

  async #findAttachment(
    attachment: Attachment,
    requestedAt: WallTime,
    attachedAt: WallTime,
  ): Promise<LogPosition | null> {
    const readAt = this.#options.clock.wallMs();
    const chunks = await this.#collect(requestedAt, readAt);
    if (chunks === null || attachment.isFull) return null;

    const [logged, attached] = [splitLines(chunks), splitLines(attachment.early)];
    const bytes = { stdout: 0, stderr: 0 };
    for (const stream of STREAMS) {
      const { lines } = logged[stream];
      const count = countUnattached(attached[stream].lines, lines, { attachedAt, readAt });
      if (count === null) return null;
      bytes[stream] = sumLengths(lines.slice(0, count));
      this.#firstLines.set(stream, {
        logged: lines[count]?.text ?? null,
        since: Math.max(requestedAt, (lines[count - 1]?.at ?? 0) + 1),
        copied: null,
        text: '',
        beganAt: null,
      });
    }

    return { since: requestedAt, bytes };
  }

  async #copyBetween(from: LogPosition, to: LogPosition): Promise<void> {
    const [toSkip, toTake] = [{ ...from.bytes }, { ...to.bytes }];
    let isFirst = true;
    for await (const line of this.#readSince(from.since)) {
      const { stream, bytes, loggedAt } = line;
      if (isFirst && loggedAt !== this.#firstComparedAt) {
        this.#options.markGap('the engine dropped a part of its log while the worker read it');
        toSkip.stdout = toSkip.stderr = 0;
      }
      isFirst = false;

      if (loggedAt >= to.since) {
        if (loggedAt > to.since + TOLERANCE_MS && toTake.stdout <= 0 && toTake.stderr <= 0) return;
        if (toTake[stream] <= 0) continue;
        toTake[stream] -= bytes.length;
      }

      if (toSkip[stream] > 0) toSkip[stream] -= bytes.length;
      else this.#copyLogged(line);

      const first = this.#firstLines.get(stream);
      if (first === undefined) continue;
      const length = (first.copied?.length ?? 0) + bytes.length;
      first.copied = bytes.at(-1) === LINE_FEED[0] ? null : { length, loggedAt };
    }
  }

  async #copyAttachment(attachment: Attachment): Promise<void> {
    const { docker, id, copy } = this.#options;
    for await (const frame of attachment.read()) {
      const first = this.#firstLines.get(frame.stream);
      if (first === undefined) {
        copy(frame);
        continue;
      }

      const lineEnd = frame.bytes.indexOf(LINE_FEED) + 1;
      const wasShort = first.text.length < LONG_LINE_BYTES;
      first.text += frame.bytes.toString('latin1', 0, lineEnd || undefined);
      first.beganAt ??= frame.loggedAt;

      if (lineEnd === 0 && wasShort && first.text.length >= LONG_LINE_BYTES)
        if (await this.#joinLongLine(frame.stream, first, frame.loggedAt)) continue;
      if (lineEnd === 0 && first.text.length < MAX_COMPARED_BYTES) continue;

      await this.#copyFirstLine(frame.stream, first, frame.loggedAt);
      if (lineEnd > 0) copy({ ...frame, bytes: frame.bytes.subarray(lineEnd) });
    }

    if (this.#firstLines.size === 0) return;
    // The engine logs a last line without a line feed only when the container exits.
    await docker.wait(id);
    for (const [stream, first] of this.#firstLines)
      await this.#copyFirstLine(stream, first, this.#options.clock.wallMs());
  }

  /**
   * A progress bar may not end its line for hours, so the line is joined before its end. Returns
   * false if the attachment fits several places in the line, as it does in a row of dots.
   */
  async #joinLongLine(
    stream: OutputStream,
    first: FirstLine,
    loggedAt: WallTime,
  ): Promise<boolean> {
    const logged = await this.#findLine(stream, first, loggedAt);
    const sample = first.text.slice(0, LINE_PART_BYTES);
    const offset = logged.indexOf(sample);
    const isCertain =
      offset >= 0 && offset === logged.lastIndexOf(sample) && logged.length > LINE_PART_BYTES;
    if (!isCertain) return false;

    this.#firstLines.delete(stream);
    const text = (logged.slice(0, offset) + first.text).slice(first.copied?.length);
    this.#copyLogged({ stream, bytes: Buffer.from(text, 'latin1'), loggedAt });
    return true;
  }

  async #copyFirstLine(stream: OutputStream, first: FirstLine, loggedAt: WallTime): Promise<void> {
    const { clock, signal, copy, markGap } = this.#options;
    this.#firstLines.delete(stream);

    let text = first.logged ?? (await this.#findLine(stream, first, loggedAt));
    for (let tries = 1; text.length < first.text.length && tries < LOOKUP_TRIES; tries++) {
      await pause(clock, LOOKUP_PAUSE_MS, signal);
      text = await this.#findLine(stream, first, loggedAt);
    }

    // `#read` ends every long line with a line feed, but only the attachment shows if there was one.
    if (text.length > LINE_PART_BYTES && !first.text.endsWith('\n')) text = text.replace(/\n$/, '');
    if (text.endsWith(first.text)) {
      const bytes = Buffer.from(text.slice(first.copied?.length), 'latin1');
      return this.#copyLogged({ stream, bytes, loggedAt });
    }

    markGap("the worker restarted, and the engine's log lacks the beginning of the next line");
    copy({ stream, bytes: Buffer.from(first.text, 'latin1'), loggedAt });
  }

  /** Returns as much as the engine has logged of the stream's first line. */
  async #findLine(wanted: OutputStream, first: FirstLine, nowMs: WallTime): Promise<string> {
    const since =
      first.copied?.loggedAt ??
      Math.max(first.since, Math.floor(first.beganAt ?? nowMs) - LOOKUP_WINDOW_MS);

    let text = '';
    for await (const { stream, bytes } of this.#readSince(since)) {
      if (stream === wanted) text += bytes.toString('latin1');
      if (text.endsWith('\n') || text.length > MAX_COMPARED_BYTES) break;
    }
    return text;
  }

  /**
   * Copies a line from the engine's log. If the stored log ends in the middle of a line, the engine
   * delivers that whole line again, so the part that is already stored is skipped.
   */
  #copyLogged(line: LogLine): void {
    const { output, copy } = this.#options;
    const open = this.#storedOpen[line.stream];
    if (line.bytes.length === 0) return;
    if (open !== '') output.skipRepeated(line.stream, Buffer.from(open, 'latin1'));
    this.#storedOpen[line.stream] = '';
    copy(line);
  }

  #mask(text: string): string {
    return this.#options.output.toMasked(Buffer.from(text, 'latin1')).toString('latin1');
  }

  /** Reads the engine's log between two times. Returns null if that is too much to compare. */
  async #collect(since: WallTime, until: WallTime): Promise<LogLine[] | null> {
    const chunks: LogLine[] = [];
    let bytes = 0;
    for await (const chunk of this.#readSince(since)) {
      if (chunk.loggedAt > until) break;
      bytes += chunk.bytes.length;
      if (bytes > MAX_COMPARED_BYTES) return null;
      chunks.push(chunk);
    }
    return chunks;
  }

  async *#readSince(since: WallTime): AsyncGenerator<LogLine> {
    const tail: LogLine[] = [];
    for await (const line of this.#read({ tail: TAIL_LINES })) tail.push(line);
    const isEnough = tail.length < TAIL_LINES || (tail[0]?.loggedAt ?? since) < since;
    for await (const line of isEnough ? tail : this.#read({ since }))
      if (line.loggedAt >= since) yield line;
  }

  /** Restores the line feed that Docker 20 drops after the last part of a long line. */
  async *#read(range: LogRange): AsyncGenerator<LogLine> {
    const { docker, id, signal, noteProgress } = this.#options;
    const inLongLine = { stdout: false, stderr: false };
    for await (const frame of readFrames(await docker.logs(id, range, signal))) {
      noteProgress();
      const line = parseLogFrame(frame);
      const { stream, bytes } = line;
      const isOpen = bytes.at(-1) !== LINE_FEED[0];
      const lacksLineFeed = inLongLine[stream] && isOpen && bytes.length < LINE_PART_BYTES;
      inLongLine[stream] = isOpen && bytes.length === LINE_PART_BYTES;
      yield lacksLineFeed ? { ...line, bytes: Buffer.concat([bytes, LINE_FEED]) } : line;
    }
  }
}

const sumLengths = (lines: readonly Line[]): number =>
  lines.reduce((sum, { text }) => sum + text.length, 0);

/** An attached stream whose first frames are held back, each with the time of its arrival. */
class Attachment {
  readonly early: LogLine[] = [];
  readonly #frames: ReturnType<typeof readFrames>;
  readonly #clock: Clock;
  readonly #holding: Promise<void>;
  #heldBytes = 0;
  #isRead = false;

  constructor(source: AsyncIterable<Buffer>, clock: Clock) {
    this.#frames = readFrames(source);
    this.#clock = clock;
    this.#holding = this.#hold();
    // `read` reports the error, unless the attachment is given up before.
    this.#holding.catch(() => {});
  }

  get isFull(): boolean {
    return this.#heldBytes > MAX_COMPARED_BYTES;
  }

  /** Yields all frames, beginning with those that were held back. */
  async *read(): AsyncGenerator<LogLine> {
    this.#isRead = true;
    yield* this.early.splice(0);
    await this.#holding;
    yield* this.early.splice(0);
    for await (const frame of this.#frames) yield { ...frame, loggedAt: this.#clock.wallMs() };
  }

  async #hold(): Promise<void> {
    while (!this.#isRead && !this.isFull) {
      const { done, value } = await this.#frames.next();
      if (done) return;
      this.early.push({ ...value, loggedAt: this.#clock.wallMs() });
      this.#heldBytes += value.bytes.length;
    }
  }
}
