import type { LogChunk } from '../../../client/tasks/logs.ts';

type Stream = LogChunk['stream'];

/** A longer line is printed in parts. */
const MAX_LINE_CHARS = 65_536;
const ISO_TIME_LENGTH = 24;

/** A line without its line feed. `time` is undefined unless the log was read with `timestamps`. */
export interface Line {
  readonly text: string;
  readonly time: LogChunk['time'];
}

/** What --timestamps prints before a line. Some output has no recorded times. */
export function formatLineTime(time: Line['time']): string {
  if (time === undefined) return '';
  const text = time === null ? '-'.padEnd(ISO_TIME_LENGTH) : new Date(time).toISOString();
  return `${text} `;
}

/** `time` is that of the unfinished line in `rest`. */
const createReader = () => ({
  decoder: new TextDecoder(),
  rest: '',
  time: undefined as Line['time'],
});

/** Turns the log of one task into whole lines, so that it can be printed among other logs. */
export class LogLines {
  readonly #readers = { stdout: createReader(), stderr: createReader() };
  readonly #print: (stream: Stream, lines: readonly Line[]) => void;

  constructor(print: (stream: Stream, lines: readonly Line[]) => void) {
    this.#print = print;
  }

  push({ stream, bytes, time }: LogChunk): void {
    const reader = this.#readers[stream];
    // A line has the time of the chunk in which it began.
    const firstTime = reader.rest === '' ? time : reader.time;
    const lines = (reader.rest + reader.decoder.decode(bytes, { stream: true })).split('\n');

    reader.rest = lines.pop() as string;
    if (reader.rest.length > MAX_LINE_CHARS) {
      lines.push(reader.rest);
      reader.rest = '';
    }
    reader.time = lines.length > 0 ? time : firstTime;

    if (lines.length > 0)
      this.#print(
        stream,
        lines.map((text, index) => ({ text, time: index === 0 ? firstTime : time })),
      );
  }

  /** Prints the lines that have no line feed yet. */
  flush(): void {
    for (const stream of ['stdout', 'stderr'] as const) {
      const reader = this.#readers[stream];
      const line = reader.rest + reader.decoder.decode();
      reader.rest = '';
      if (line !== '') this.#print(stream, [{ text: line, time: reader.time }]);
    }
  }
}
