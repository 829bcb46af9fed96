/**
 * Copies the output of tasks to the worker's stdout as JSON lines, for log collectors.
 *
 * A collector can be slow or gone. Its lines then wait in memory up to a limit, and further lines
 * are dropped and counted. A task never waits for the collector, and its own log loses nothing.
 */
import type { Writable } from 'node:stream';
import { StringDecoder } from 'node:string_decoder';
import type { WallTime } from '../../model/time.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { OutputStream } from '../executors/exec/launcher.ts';
import type { OutputCopy } from '../executors/output.ts';
import { getOwner } from './attempt.ts';

/** How much may wait for the reader of stdout. */
const MAX_WAITING_BYTES = 8 << 20;
/** Lines are collected up to this size, or until the event loop has done its current work. */
const BATCH_CHARS = 64 << 10;
/** A longer line is printed in parts, as in Docker's logs. */
const MAX_LINE_CHARS = 16 << 10;

export class OutputPrinter {
  /** The number of lines that were dropped since the worker started. */
  droppedLines = 0;
  readonly #stdout: Writable;
  /** Makes sure that the next write to stdout cannot block (stdout-relay.ts). */
  readonly #beforeWrite: () => void;
  readonly #getNodeId: () => string;
  readonly #clock: Clock;
  readonly #logger: Logger;
  #batch = '';
  #batchLines = 0;
  /** The value of `droppedLines` when stdout fell behind, or null while it keeps up. */
  #droppedBefore: number | null = null;

  constructor(
    stdout: Writable,
    getNodeId: () => string,
    clock: Clock,
    logger: Logger,
    beforeWrite: () => void = ignore,
  ) {
    this.#stdout = stdout;
    this.#beforeWrite = beforeWrite;
    this.#getNodeId = getNodeId;
    this.#clock = clock;
    this.#logger = logger;
    // Without a listener, a closed pipe would end the process. Each write handles its own error.
    if (!stdout.listeners('error').includes(ignore)) stdout.on('error', ignore);
  }

  open(assignment: Assignment): OutputCopy {
    const { taskId, attempt } = assignment;
    const source = { taskId, attempt, ...getOwner(assignment) };
    const splitter = (stream: OutputStream): LineSplitter =>
      new LineSplitter((time, message, isPartial) =>
        this.#print({
          time: new Date(time).toISOString(),
          node: this.#getNodeId(),
          ...source,
          stream,
          message,
          partial: isPartial || undefined,
        }),
      );
    const lines = { stdout: splitter('stdout'), stderr: splitter('stderr') };

    return {
      write: (stream, chunk, time) => lines[stream].write(chunk, time),
      end() {
        lines.stdout.end();
        lines.stderr.end();
      },
    };
  }

  #print(record: object): void {
    // Once lines have been dropped, printing resumes only when half of the backlog has been read.
    // Otherwise a slow reader would cause a constant stream of warnings.
    const limit = this.#droppedBefore === null ? MAX_WAITING_BYTES : MAX_WAITING_BYTES / 2;
    if (this.#stdout.writableLength > limit) {
      this.#drop(1, 'nothing reads it fast enough');
      return;
    }

    if (this.#batch === '') this.#clock.soon(() => this.flush());
    this.#batch += `${JSON.stringify(record)}\n`;
    this.#batchLines++;
    if (this.#batch.length >= BATCH_CHARS) this.flush();
  }

  flush(): void {
    if (this.#batch === '') return;
    const batch = this.#batch;
    const lines = this.#batchLines;
    const droppedAtWrite = this.droppedLines;
    this.#batch = '';
    this.#batchLines = 0;

    this.#beforeWrite();
    this.#stdout.write(Buffer.from(batch), (error) => {
      if (error) this.#drop(lines, error.message);
      else if (droppedAtWrite === this.droppedLines) this.#reportRecovery();
    });
  }

  #drop(lines: number, reason: string): void {
    if (this.#droppedBefore === null)
      this.#logger.log(
        'warn',
        'the output of tasks cannot be printed to stdout, so lines are dropped there: quorate logs still has them',
        { reason },
      );
    this.#droppedBefore ??= this.droppedLines;
    this.droppedLines += lines;
  }

  #reportRecovery(): void {
    if (this.#droppedBefore === null) return;
    this.#logger.log('warn', 'the output of tasks is printed to stdout again', {
      droppedLines: this.droppedLines - this.#droppedBefore,
    });
    this.#droppedBefore = null;
  }
}

const ignore = (): void => {};

type OnLine = (time: WallTime, text: string, isPartial: boolean) => void;

/** Cuts one stream into lines, each with the time of its first byte. */
class LineSplitter {
  readonly #onLine: OnLine;
  readonly #decoder = new StringDecoder();
  #rest = '';
  /** The time of the line that has begun, or null between lines. */
  #beganAt: WallTime | null = null;

  constructor(onLine: OnLine) {
    this.#onLine = onLine;
  }

  write(chunk: Uint8Array, time: WallTime): void {
    if (chunk.length === 0) return;
    const lines = (this.#rest + this.#decoder.write(chunk)).split('\n');
    const rest = lines.pop() as string;
    for (const line of lines) {
      const beganAt = this.#beganAt ?? time;
      this.#onLine(beganAt, this.#printParts(line, beganAt), false);
      this.#beganAt = null;
    }

    const endsWithNewline = chunk.at(-1) === 0x0a;
    if (!endsWithNewline) this.#beganAt ??= time;
    this.#rest = this.#printParts(rest, this.#beganAt ?? time);
  }

  end(): void {
    if (this.#beganAt !== null)
      this.#onLine(this.#beganAt, this.#rest + this.#decoder.end(), false);
    this.#beganAt = null;
  }

  /** Prints the beginning of a long line, and returns its last part. */
  #printParts(line: string, time: WallTime): string {
    let rest = line;
    while (rest.length > MAX_LINE_CHARS) {
      // A character outside the basic plane has two code units, which must stay together.
      const wouldSplitCharacter = (rest.codePointAt(MAX_LINE_CHARS - 1) as number) > 0xffff;
      const cut = wouldSplitCharacter ? MAX_LINE_CHARS - 1 : MAX_LINE_CHARS;
      this.#onLine(time, rest.slice(0, cut), true);
      rest = rest.slice(cut);
    }
    return rest;
  }
}
