import { type AnnotatedPage, toPieces } from './pages.ts';

/** A longer line is shown in parts. */
const MAX_LINE_CHARS = 20_000;

type Stream = 'stdout' | 'stderr';

export interface Line {
  /** A LineReader numbers its lines in the order in which they begin. */
  readonly number: number;
  /** A notice is not output: it names an attempt, or says that output is missing. */
  readonly kind: Stream | 'notice';
  readonly time: number | null;
  readonly text: string;
}

/**
 * Turns the pages of a log into lines. A page can end in the middle of a line, and stderr can
 * interrupt a line of stdout. So each stream keeps its unfinished line until a line feed arrives.
 */
export class LineReader {
  #nextNumber = 0;
  readonly #decoders = { stdout: new TextDecoder(), stderr: new TextDecoder() };
  readonly #unfinished = new Map<Stream, Line>();

  /** The lines that have begun, and may still grow. */
  get unfinished(): Line[] {
    return [...this.#unfinished.values()];
  }

  /** Returns the lines that this page has finished. */
  push({ page, notices }: AnnotatedPage): Line[] {
    const finished: Line[] = [];

    for (const text of notices) {
      // A notice marks a break in the output, so no line continues across it.
      finished.push(...this.unfinished);
      this.#unfinished.clear();
      finished.push({ number: this.#nextNumber++, kind: 'notice', time: null, text });
    }

    for (const { stream, bytes, time } of toPieces(page)) {
      const texts = this.#decoders[stream].decode(bytes, { stream: true }).split('\n');
      const afterLastLineFeed = texts.pop();
      for (const text of texts) finished.push(this.#takeLine(stream, time, text));

      if (afterLastLineFeed) {
        const line = this.#takeLine(stream, time, afterLastLineFeed);
        if (line.text.length < MAX_LINE_CHARS) this.#unfinished.set(stream, line);
        else finished.push(line);
      }
    }

    return finished;
  }

  /** Removes the stream's unfinished line and returns it with `text` added, or begins a line. */
  #takeLine(stream: Stream, time: number | null, text: string): Line {
    const begun = this.#unfinished.get(stream);
    if (begun === undefined) return { number: this.#nextNumber++, kind: stream, time, text };

    this.#unfinished.delete(stream);
    return { ...begun, text: begun.text + text };
  }
}
