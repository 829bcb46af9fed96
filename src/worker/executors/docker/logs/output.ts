/**
 * Copies the output of a container to its attempt (docs/decisions/tasks.md#the-worker).
 *
 * Normally the worker attaches to the container before the start, and receives the exact bytes. If
 * the worker restarts, it has to get the output that it missed from the engine's log. It uses the
 * first of these ways that works:
 *
 * 1. If the engine still has all the output, skip the lines that the previous worker process has
 *    stored (stored-lines.ts), and follow the engine's log from there until it may be rotated.
 * 2. Bridge the gap: copy the missed lines by their times, and attach again. This is not exact, so
 *    a notice in the output says that something may be missing or repeated.
 *
 * The stored log is never replaced, because readers hold positions in it, and it may mask a secret
 * that this process could not recover. A worker that has only lost its connection to the engine
 * always bridges the gap.
 */
import { access, constants, stat } from 'node:fs/promises';
import type { WallTime } from '../../../../model/time.ts';
import { type Clock, pause } from '../../../../shared/clock.ts';
import type { AttemptOutput, OutputStore, ReopenedStore } from '../../output.ts';
import type { DockerClient } from '../client.ts';
import type { LogRange } from '../engine/containers.ts';
import {
  DroppedLineFeeds,
  LINE_FEED,
  type LogLine,
  type OutputFrame,
  parseLogFrame,
  readFrames,
} from './frames.ts';
import { readPodmanLog } from './podman.ts';
import { readStoredLines } from './stored-lines.ts';

/**
 * The engine keeps the last 16 to 32 MB. Unlike `json-file`, `local` does not alter binary data.
 */
export const LOG_CONFIG = {
  Type: 'local',
  Config: { 'max-size': '16m', 'max-file': '2', compress: 'false' },
};
/** The log configuration for Podman, which does not have the `local` driver. */
export const FALLBACK_LOG_CONFIG = { Type: 'json-file', Config: { 'max-size': '32m' } };
/** A log up to this size still fits in its first file, so the engine has dropped none of it. */
const MAX_UNROTATED_BYTES = 15e6;
/** An upper bound for what the driver stores with each line. */
const LINE_OVERHEAD_BYTES = 32;
const LOG_POLL_MS = 200;

/**
 * Docker buffers 1 MB of output for the worker, and another 1 MB for its own log. If either buffer
 * is still full 2 s after the container's exit, both the worker and the log lose the remaining
 * output. The following two limits leave a margin below those figures.
 */
const MAX_BUFFERED_BYTES = 900_000;
const MAX_LAG_MS = 1000;

const STREAMS = ['stdout', 'stderr'] as const;
const BEFORE_ALL_OUTPUT: WallTime = 0;

/** Copies the output of one container. Only one `attach` or `resume` is active at a time. */
export class ContainerOutput {
  /** The number of frames read so far, which shows whether copying makes progress. */
  frames = 0;
  readonly #docker: DockerClient;
  readonly #output: AttemptOutput;
  readonly #clock: Clock;
  /** Aborts the requests of the current `attach` or `resume`. */
  #reading = new AbortController();
  /** The log of an earlier process. It opens only once, but an outage can interrupt a `resume`. */
  #stored: Promise<ReopenedStore | null> | undefined;
  /** Lets a reading of the whole log skip what the attempt already has. */
  readonly #copiedBytes = { stdout: 0, stderr: 0 };
  /** The time up to which the attempt has the container's output. */
  #copiedUntil = BEFORE_ALL_OUTPUT;
  /** The time of the log's first line. It changes when the engine drops a file. */
  #logBeganAt: WallTime | null = null;
  /** Streams whose log so far ends with a long line, whose line feed Docker may have dropped. */
  readonly #lacksLineFeed = new Set<OutputFrame['stream']>();
  /** Nothing has been copied since the last notice of a gap, so a second notice would be noise. */
  #isAtGap = false;

  constructor(docker: DockerClient, output: AttemptOutput, clock: Clock) {
    this.#docker = docker;
    this.#output = output;
    this.#clock = clock;
  }

  /**
   * Attaches to the container's output, which must happen before the container starts. `copied`
   * resolves when the output ends, and never rejects.
   */
  async attach(id: string): Promise<{ readonly copied: Promise<void> }> {
    const signal = this.#beginReading();
    const stream = await this.#docker.containers.attach(id, signal);
    this.#copiedUntil = this.#clock.wallMs();
    return { copied: this.#markGapOnFailure(this.#copyAttached(stream), signal) };
  }

  /**
   * Copies the output of a container that has been running while the worker was not attached.
   * `hadEarlierContainers` means that other containers have written a part of the attempt's output.
   * Resolves when the output ends, and never rejects.
   */
  resume(id: string, hadEarlierContainers = false): Promise<void> {
    const signal = this.#beginReading();
    return this.#markGapOnFailure(this.#resume(id, hadEarlierContainers, signal), signal);
  }

  /** Marks a gap if the engine's buffer may have been full for too long after this exit. */
  checkEnd(exitedAt: WallTime): void {
    const { stdout, stderr } = this.#copiedBytes;
    const couldFillBuffer = stdout + stderr > MAX_BUFFERED_BYTES;
    const wasCopiedLate = this.#copiedUntil > exitedAt + MAX_LAG_MS;
    if (couldFillBuffer && wasCopiedLate)
      this.markGap('the worker or the engine was far behind when the container exited');
  }

  /** Writes a notice to stderr, so that it stays with the log and the result. */
  markGap(reason: string): void {
    if (this.#isAtGap) return;
    this.#isAtGap = true;
    this.#output.noteGap();
    const notice = `\n[quorate: output may be missing or repeated here: ${reason}]\n`;
    // The lines that fill the gap have earlier times than now, and the times must stay in order.
    const hasTime = this.#copiedUntil !== BEFORE_ALL_OUTPUT && !Number.isNaN(this.#copiedUntil);
    this.#output.write('stderr', Buffer.from(notice), hasTime ? this.#copiedUntil : undefined);
  }

  close(): void {
    this.#reading.abort();
  }

  #beginReading(): AbortSignal {
    this.close();
    this.#reading = new AbortController();
    return this.#reading.signal;
  }

  #markGapOnFailure(copying: Promise<void>, signal: AbortSignal): Promise<void> {
    return copying.catch((error: Error) => {
      if (signal.aborted) return;
      this.markGap(error.message);
      // An attached stream that nobody reads would block the container.
      this.close();
    });
  }

  async #resume(id: string, hadEarlierContainers: boolean, signal: AbortSignal): Promise<void> {
    if (this.#copiedUntil !== BEFORE_ALL_OUTPUT)
      return this.#bridgeGap(id, 'the connection to the container engine was lost', signal);

    this.#stored ??= this.#output.resumeStored();
    const stored = await this.#stored;
    const isExact = !hadEarlierContainers && (await this.#skipStored(id, stored?.store, signal));
    signal.throwIfAborted();
    this.#copiedUntil = stored?.writtenAt ?? BEFORE_ALL_OUTPUT;

    if (isExact && (await this.#copyWholeLog(id, signal))) return;
    return this.#bridgeGap(id, "the worker restarted, and the engine's log is incomplete", signal);
  }

  /** Resolves with false, and skips nothing, unless the engine's log begins with the stored log. */
  async #skipStored(
    id: string,
    store: OutputStore | undefined,
    signal: AbortSignal,
  ): Promise<boolean> {
    const stored = (store?.total ?? 0) > MAX_UNROTATED_BYTES ? null : await readStoredLines(store);
    if (stored === null) return false;

    const mask = (line: Buffer): Buffer => this.#output.toMasked(line);
    const isWhole = await this.#readWholeLog(id, /* follow */ false, signal, ({ stream, bytes }) =>
      stored[stream].addLogged(bytes, mask),
    );
    signal.throwIfAborted();
    if (!isWhole || !STREAMS.every((stream) => stored[stream].isMatch)) return false;

    for (const stream of STREAMS) {
      this.#copiedBytes[stream] = stored[stream].loggedBytes;
      this.#output.skipRepeated(stream, Buffer.concat(stored[stream].unfinished));
    }
    return true;
  }

  /** Resolves with true at the container's exit, or with false if the log may have been rotated. */
  async #copyWholeLog(id: string, signal: AbortSignal): Promise<boolean> {
    const copyIfNew = (line: LogLine, endOffset: number): void => {
      if (endOffset > this.#copiedBytes[line.stream]) this.#copy(line, line.loggedAt);
    };
    if (!(await this.#readWholeLog(id, /* follow */ true, signal, copyIfNew))) return false;
    // Read the log once more, because following it can miss the last lines before the exit.
    if (!(await this.#readWholeLog(id, /* follow */ false, signal, copyIfNew))) return false;

    if (this.#lacksLineFeed.size > 0)
      this.markGap("the engine's log does not show whether the last line ended with a line feed");
    return true;
  }

  /** Returns null if Podman's file cannot be read, or does not begin with the container's start. */
  async #openWholeLog(
    id: string,
    follow: boolean,
    signal: AbortSignal,
  ): Promise<AsyncIterable<LogLine> | null> {
    if (!(await this.#docker.isPodman())) return this.#readLog(id, { follow }, signal);

    const { LogPath, State } = await this.#docker.containers.inspect(id);
    const file = await access(LogPath, constants.R_OK)
      .then(() => stat(LogPath))
      .catch(() => null);
    if (!file?.birthtimeMs) return null;

    // Podman replaces a full log with an empty file. The only sign of this is that the file was
    // created after the container started.
    const wasReplaced = Math.floor(file.birthtimeMs) > Date.parse(State.StartedAt);
    return wasReplaced ? null : this.#readPodmanFile(id, LogPath, follow, signal);
  }

  async *#readPodmanFile(
    id: string,
    path: string,
    follow: boolean,
    signal: AbortSignal,
  ): AsyncGenerator<LogLine> {
    let isFollowing = follow;
    const stop = (): void => {
      isFollowing = false;
    };
    const exited = follow ? this.#docker.exits.wait(id) : null;
    void exited?.then(stop, stop);
    const waitForMore = async (): Promise<boolean> => {
      if (isFollowing) await pause(this.#clock, LOG_POLL_MS, signal);
      signal.throwIfAborted();
      return isFollowing;
    };

    for await (const line of readPodmanLog(path, waitForMore)) {
      signal.throwIfAborted();
      this.frames++;
      yield line;
    }
    // A failed wait also ends the loop, and must not pass for the container's exit.
    await exited;
  }

  /**
   * Reads the engine's log from its beginning. Returns false as soon as the log may have been
   * rotated, which means that the engine has dropped its oldest lines. With `follow`, it continues
   * until the container exits. `endOffset` counts the bytes of the line's own stream.
   */
  async #readWholeLog(
    id: string,
    follow: boolean,
    signal: AbortSignal,
    onLine: (line: LogLine, endOffset: number) => void,
  ): Promise<boolean> {
    const lines = await this.#openWholeLog(id, follow, signal);
    if (lines === null) return false;

    const offsets = { stdout: 0, stderr: 0 };
    let logFileBytes = 0;
    for await (const line of lines) {
      const { stream, bytes, loggedAt } = line;
      this.#logBeganAt ??= loggedAt;
      const isFirstLine = logFileBytes === 0;
      if (isFirstLine && loggedAt !== this.#logBeganAt) return false;
      logFileBytes += bytes.length + LINE_OVERHEAD_BYTES;
      if (logFileBytes > MAX_UNROTATED_BYTES) return false;

      offsets[stream] += bytes.length;
      onLine(line, offsets[stream]);
    }
    return true;
  }

  /**
   * Attaches to the container again, and copies the missed output from the engine's log. Timestamps
   * are not exact enough to join the log to the attached stream, so each join is marked as a gap.
   */
  async #bridgeGap(id: string, reason: string, signal: AbortSignal): Promise<void> {
    this.markGap(reason);

    const isRunning = async (): Promise<boolean> =>
      (await this.#docker.containers.inspect(id)).State.Status !== 'exited';
    const stream = (await isRunning()) ? await this.#docker.containers.attach(id, signal) : null;
    const since = this.#copiedUntil;
    // If the container exited just before the attach, the stream never ends.
    const isAttached = stream !== null && (await isRunning());

    const range = isAttached ? { since, until: this.#clock.wallMs() } : { since };
    for await (const line of this.#readLog(id, range, signal)) this.#copy(line, line.loggedAt);
    if (!isAttached) return;

    // This is the second join. The notice is left out if the log had no lines in between.
    this.markGap(reason);
    await this.#copyAttached(stream);
  }

  /** Yields a range of the engine's log, as the engine's API delivers it. */
  async *#readLog(id: string, range: LogRange, signal: AbortSignal): AsyncGenerator<LogLine> {
    const droppedLineFeeds = new DroppedLineFeeds();
    this.#lacksLineFeed.clear();
    for await (const frame of readFrames(await this.#docker.containers.logs(id, range, signal))) {
      this.frames++;
      const line = parseLogFrame(frame);
      const { stream, loggedAt } = line;

      // Further output proves that the previous line did end with a line feed.
      if (this.#lacksLineFeed.has(stream)) {
        this.#lacksLineFeed.delete(stream);
        yield { stream, bytes: LINE_FEED, loggedAt };
      }

      if (droppedLineFeeds.checkNext(line)) this.#lacksLineFeed.add(stream);
      yield line;
    }
  }

  async #copyAttached(stream: AsyncIterable<Buffer>): Promise<void> {
    for await (const frame of readFrames(stream)) {
      this.frames++;
      this.#copy(frame, this.#clock.wallMs());
    }
  }

  /** `writtenAt` is NaN if the time in the engine's log could not be parsed. */
  #copy({ stream, bytes }: OutputFrame, writtenAt: WallTime): void {
    this.#copiedBytes[stream] += bytes.length;
    this.#copiedUntil = writtenAt;
    this.#isAtGap = false;
    this.#output.write(stream, bytes, Number.isNaN(writtenAt) ? undefined : writtenAt);
  }
}
