import type { LogChunk } from '../../client/logs.js';

type Stream = LogChunk['stream'];

/** A longer line is printed in parts. */
const MAX_LINE_CHARS = 65_536;

const createReader = () => ({ decoder: new TextDecoder(), rest: '' });

/** Turns the log of one task into whole lines, so that it can be printed among other logs. */
export class LogLines {
  readonly #readers = { stdout: createReader(), stderr: createReader() };
  readonly #print: (stream: Stream, lines: readonly string[]) => void;

  constructor(print: (stream: Stream, lines: readonly string[]) => void) {
    this.#print = print;
  }

  push({ stream, bytes }: LogChunk): void {
    const reader = this.#readers[stream];
    const lines = (reader.rest + reader.decoder.decode(bytes, { stream: true })).split('\n');
    reader.rest = (lines.at(-1) as string).length > MAX_LINE_CHARS ? '' : (lines.pop() as string);
    if (lines.length > 0) this.#print(stream, lines);
  }

  /** Prints the lines that have no line feed yet. */
  flush(): void {
    for (const stream of ['stdout', 'stderr'] as const) {
      const reader = this.#readers[stream];
      const line = reader.rest + reader.decoder.decode();
      reader.rest = '';
      if (line !== '') this.#print(stream, [line]);
    }
  }
}
