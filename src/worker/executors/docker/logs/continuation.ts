/**
 * Continues the stored log of a Docker container after a restart of the worker, without reading the
 * engine's whole log (docs/decisions/tasks.md#the-worker). Suppose that the worker was down while
 * the container printed lines 5 and 6. The output must then be put together from three sources:
 *
 *   the stored log     1 2 3 4                  what the previous worker process wrote to disk
 *   the engine's log       3 4 5 6 7 8          what Docker has recorded (reader.ts)
 *   the attachment                 7 8 9 ...    the live output from now on (attachment.ts)
 *
 * 1. Find the end of the stored log in the engine's log.
 * 2. Attach to the container, and find the beginning of the attachment in the engine's log.
 * 3. Copy the lines between these two places from the engine's log. If the container has exited,
 *    copy the rest of that log instead, and stop.
 * 4. Copy the attachment. It may begin in the middle of a line, which first-line.ts completes.
 *
 * Nothing is written before both places are certain (overlap.ts), so the caller can still fall
 * back on the whole log.
 */
import type { WallTime } from '../../../../model/time.ts';
import { type Clock, pause } from '../../../../shared/clock.ts';
import type { OutputStream } from '../../exec/launcher.ts';
import type { AttemptOutput, StoredEnd } from '../../output.ts';
import type { DockerClient } from '../client.ts';
import { DockerApiError } from '../engine/errors.ts';
import { Attachment } from './attachment.ts';
import { FirstLine } from './first-line.ts';
import { LINE_PART_BYTES, type LogLine } from './frames.ts';
import { countStored, countUnattached, type Line, splitLines, TOLERANCE_MS } from './overlap.ts';
import { LogReader, type LogReaderOptions } from './reader.ts';

const STREAMS = ['stdout', 'stderr'] as const;

type ByStream<Value> = Record<OutputStream, Value>;

/**
 * A place in the engine's log. Docker can only be asked for a time, and many lines can share a
 * time. So the place is reached by reading from `since`, and passing over `bytes` of each stream.
 */
interface LogPosition {
  readonly since: WallTime;
  readonly bytes: ByStream<number>;
}

const END_OF_LOG: LogPosition = {
  since: Number.POSITIVE_INFINITY,
  bytes: { stdout: 0, stderr: 0 },
};

/** The place in the engine's log up to which the stored log already has the output. */
interface StoredEndPosition extends LogPosition {
  /**
   * The time of the first line after `since`. It changes if the engine drops that part of its log.
   */
  readonly firstLineAt: WallTime | undefined;
}

export interface ContinuationOptions extends LogReaderOptions {
  readonly docker: Pick<DockerClient, 'containers' | 'exits'>;
  readonly output: AttemptOutput;
  readonly clock: Clock;
  /** Ends all requests. The caller must abort it if `run` resolves with false. */
  readonly signal: AbortSignal;
  copy(line: LogLine): void;
  markGap(reason: string): void;
}

export class LogContinuation {
  readonly #options: ContinuationOptions;
  readonly #log: LogReader;
  /** For each stream, the unfinished line with which the stored log ends, or ''. */
  readonly #storedUnfinished: ByStream<string> = { stdout: '', stderr: '' };
  /** The attachment's first line on each stream, until that line has been copied. */
  readonly #firstLines = new Map<OutputStream, FirstLine>();

  constructor(options: ContinuationOptions) {
    this.#options = options;
    this.#log = new LogReader(options);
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
    const stream = await docker.containers.attach(id, signal).catch((error: unknown) => {
      // Docker refuses to attach to a paused container.
      if (error instanceof DockerApiError) return null;
      throw error;
    });
    if (stream === null) return false;
    const attachment = new Attachment(stream, clock);
    const attachedAt = clock.wallMs();

    // If the container exited just before the attach, the stream never ends.
    if ((await docker.containers.inspect(id)).State.Status === 'exited') {
      await this.#copyBetween(from, END_OF_LOG);
      return true;
    }

    // Give the attachment's first lines time to appear in both sources.
    await pause(clock, 2 * TOLERANCE_MS, signal);
    const to = await this.#findAttachment(attachment, requestedAt, attachedAt);
    if (to === null) return false;

    await this.#copyBetween(from, to);
    await this.#copyAttachment(attachment);
    return true;
  }

  /** Step 1: finds where the stored log ends. Returns null if that is uncertain. */
  async #findStoredEnd({
    parts,
    isWhole,
    writtenAt,
  }: StoredEnd): Promise<StoredEndPosition | null> {
    const stored = splitLines(
      parts.map(({ stream, bytes, time }) => ({ stream, bytes, loggedAt: time ?? 0 })),
    );
    const lastLineAt = Math.max(...STREAMS.map((stream) => stored[stream].lines.at(-1)?.at ?? 0));
    const hasLineWithTime = lastLineAt !== 0;
    if (!hasLineWithTime) return null;

    const since = lastLineAt - 2 * TOLERANCE_MS;
    const chunks = await this.#log.collect(since, writtenAt + TOLERANCE_MS);
    if (chunks === null) return null;

    const logged = splitLines(chunks);
    const bytes = { stdout: 0, stderr: 0 };
    let hasOverlap = false;
    for (const stream of STREAMS) {
      const { lines, unfinished } = stored[stream];
      // The engine may have logged the parts of a long line at any earlier time.
      const endsInLongLine = unfinished.length >= LINE_PART_BYTES;
      const mayEndInLongLine = !isWhole && lines.length === 0 && unfinished !== '';
      if (endsInLongLine || mayEndInLongLine) return null;

      const masked = logged[stream].lines.map(({ text, at }) => ({ text: this.#mask(text), at }));
      // Unless the whole stored log was read, its first line may lack its beginning.
      const wholeLines = isWhole ? lines : lines.slice(1);
      const count = countStored(wholeLines, masked, { lastLineAt, writtenAt });
      if (count === null) return null;

      if (count > 0) hasOverlap = true;
      bytes[stream] = sumLengths(logged[stream].lines.slice(0, count));
      this.#storedUnfinished[stream] = unfinished;
    }

    return hasOverlap ? { since, bytes, firstLineAt: chunks[0]?.loggedAt } : null;
  }

  /** Step 2: finds where the attachment begins. Returns null if that is uncertain. */
  async #findAttachment(
    attachment: Attachment,
    requestedAt: WallTime,
    attachedAt: WallTime,
  ): Promise<LogPosition | null> {
    const { clock, signal, copy, markGap } = this.#options;
    const readAt = clock.wallMs();
    const chunks = await this.#log.collect(requestedAt, readAt);
    if (chunks === null || attachment.isFull) return null;

    const logged = splitLines(chunks);
    const attached = splitLines(attachment.heldFrames);
    const bytes = { stdout: 0, stderr: 0 };
    for (const stream of STREAMS) {
      const { lines } = logged[stream];
      const count = countUnattached(attached[stream].lines, lines, { attachedAt, readAt });
      if (count === null) return null;
      bytes[stream] = sumLengths(lines.slice(0, count));

      const previousLineAt = lines[count - 1]?.at ?? 0;
      const firstLine = new FirstLine({
        stream,
        loggedText: lines[count]?.text ?? null,
        since: Math.max(requestedAt, previousLineAt + 1),
        log: this.#log,
        clock,
        signal,
        copyFromLog: (line) => this.#copyFromLog(line),
        copyFromAttachment: copy,
        markGap,
      });
      this.#firstLines.set(stream, firstLine);
    }

    return { since: requestedAt, bytes };
  }

  /**
   * Step 3: copies the engine's log between two places. The bytes of each place are counted down
   * from its own `since`. After a short restart, one line can count towards both places.
   */
  async #copyBetween(from: StoredEndPosition, to: LogPosition): Promise<void> {
    let bytesToSkip = { ...from.bytes };
    const bytesUntilEnd = { ...to.bytes };
    let isFirst = true;

    for await (const line of this.#log.readSince(from.since)) {
      const { stream, bytes, loggedAt } = line;
      if (isFirst && loggedAt !== from.firstLineAt) {
        this.#options.markGap('the engine dropped a part of its log while the worker read it');
        bytesToSkip = { stdout: 0, stderr: 0 };
      }
      isFirst = false;

      // Leave out what the attachment will deliver. One stream may reach `to` before the other.
      if (loggedAt >= to.since) {
        const areBothAtEnd = bytesUntilEnd.stdout <= 0 && bytesUntilEnd.stderr <= 0;
        if (areBothAtEnd && loggedAt > to.since + TOLERANCE_MS) return;
        if (bytesUntilEnd[stream] <= 0) continue;
        bytesUntilEnd[stream] -= bytes.length;
      }

      const isAlreadyStored = bytesToSkip[stream] > 0;
      if (isAlreadyStored) bytesToSkip[stream] -= bytes.length;
      else this.#copyFromLog(line);
      this.#firstLines.get(stream)?.noteCopied(line);
    }
  }

  /** Step 4: copies the attachment until the container exits. */
  async #copyAttachment(attachment: Attachment): Promise<void> {
    const { docker, id, clock, copy } = this.#options;
    for await (const frame of attachment.read()) {
      const firstLine = this.#firstLines.get(frame.stream);
      if (firstLine === undefined) {
        copy(frame);
      } else {
        const status = await firstLine.add(frame);
        if (status === 'copied') this.#firstLines.delete(frame.stream);
      }
    }
    if (this.#firstLines.size === 0) return;

    // The engine logs a last line without a line feed only when the container exits.
    await docker.exits.wait(id);
    for (const firstLine of this.#firstLines.values()) await firstLine.finish(clock.wallMs());
  }

  /**
   * Copies a line from the engine's log. If the stored log ends in the middle of a line, the engine
   * delivers that whole line again, so the part that is already stored is skipped.
   */
  #copyFromLog(line: LogLine): void {
    const { output, copy } = this.#options;
    const unfinished = this.#storedUnfinished[line.stream];
    if (line.bytes.length === 0) return;
    if (unfinished !== '') output.skipRepeated(line.stream, Buffer.from(unfinished, 'latin1'));
    this.#storedUnfinished[line.stream] = '';
    copy(line);
  }

  /** Hides secrets as the stored log does, so that the two texts can be compared. */
  #mask(text: string): string {
    return this.#options.output.toMasked(Buffer.from(text, 'latin1')).toString('latin1');
  }
}

const sumLengths = (lines: readonly Line[]): number =>
  lines.reduce((sum, { text }) => sum + text.length, 0);
