import type { WallTime } from '../../../../model/time.ts';
import type { DockerClient } from '../client.ts';
import type { LogRange } from '../engine/containers.ts';
import { DroppedLineFeeds, LINE_FEED, type LogLine, parseLogFrame, readFrames } from './frames.ts';

/** The most output of one source that is held in memory to be compared with another source. */
export const MAX_COMPARED_BYTES = 2 << 20;
/**
 * How many lines are read from the end of the log before resorting to `since`. Docker finds the
 * last lines at once, whereas it decodes the whole log to answer a request with `since`.
 */
const TAIL_LINES = 100;

export interface LogReaderOptions {
  readonly docker: Pick<DockerClient, 'containers'>;
  readonly id: string;
  readonly signal: AbortSignal;
  /** Called for each frame that is read from the engine's log, even if the frame is not copied. */
  noteProgress(): void;
}

/** Reads recent lines from the log that Docker keeps for one container. */
export class LogReader {
  readonly #options: LogReaderOptions;

  constructor(options: LogReaderOptions) {
    this.#options = options;
  }

  /** Returns the lines between two times, or null if they are too large to compare. */
  async collect(since: WallTime, until: WallTime): Promise<LogLine[] | null> {
    const lines: LogLine[] = [];
    let bytes = 0;
    for await (const line of this.readSince(since)) {
      if (line.loggedAt > until) break;
      bytes += line.bytes.length;
      if (bytes > MAX_COMPARED_BYTES) return null;
      lines.push(line);
    }
    return lines;
  }

  /** Yields the lines from the time `since` to the current end of the log. */
  async *readSince(since: WallTime): AsyncGenerator<LogLine> {
    const tail: LogLine[] = [];
    for await (const line of this.#read({ tail: TAIL_LINES })) tail.push(line);

    const isWholeLog = tail.length < TAIL_LINES;
    const beginsEarlyEnough = tail[0] !== undefined && tail[0].loggedAt < since;
    const lines = isWholeLog || beginsEarlyEnough ? tail : this.#read({ since });
    for await (const line of lines) {
      if (line.loggedAt >= since) yield line;
    }
  }

  /** Yields a range of the log, and restores the line feeds that Docker has dropped. */
  async *#read(range: LogRange): AsyncGenerator<LogLine> {
    const { docker, id, signal, noteProgress } = this.#options;
    const droppedLineFeeds = new DroppedLineFeeds();
    for await (const frame of readFrames(await docker.containers.logs(id, range, signal))) {
      noteProgress();
      const line = parseLogFrame(frame);
      const lacksLineFeed = droppedLineFeeds.checkNext(line);
      yield lacksLineFeed ? { ...line, bytes: Buffer.concat([line.bytes, LINE_FEED]) } : line;
    }
  }
}
