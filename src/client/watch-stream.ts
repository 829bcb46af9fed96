import type { Clock, Timer } from '../clock.js';
import type { Unreachable, Watched } from '../protocol/call.js';
import { broken, readProblem, messageOf, unreachable } from './answer.js';
import { LineSplitter } from '../protocol/ndjson.js';
import { LineQueue } from './lines.js';

/** The transport's side of a stream. */
export interface StreamControl {
  pause(): void;
  resume(): void;
}

/** A stream of lines on its own connection. */
export class WatchStream<Line> {
  private readonly label: string;
  private readonly address: string;
  private readonly clock: Clock;
  private readonly silenceMs: number;
  private readonly signal: AbortSignal;
  private readonly onEnd: () => void;
  private readonly splitter: LineSplitter;
  private readonly lines: LineQueue<Line>;
  private resolve: ((result: Watched<Line>) => void) | null;
  private controller: StreamControl | null = null;
  private ended = false;
  private paused = false;
  private heardMs: number;
  private timer: Timer;
  private status = 0;
  private readonly refusal: Buffer[] = [];
  private refusalBytes = 0;

  constructor(
    what: string,
    address: string,
    clock: Clock,
    silenceMs: number,
    lineBytesMax: number,
    signal: AbortSignal,
    resolve: (result: Watched<Line>) => void,
    onEnd: () => void,
  ) {
    this.label = `${what} at ${address}`;
    this.address = address;
    this.clock = clock;
    this.silenceMs = silenceMs;
    this.signal = signal;
    this.resolve = resolve;
    this.onEnd = onEnd;
    this.splitter = new LineSplitter(lineBytesMax);
    this.lines = new LineQueue<Line>({
      onFull: () => {
        this.paused = true;
        this.controller?.pause();
      },
      onDrained: () => {
        this.paused = false;
        this.heardMs = clock.nowMs();
        this.controller?.resume();
      },
      onLeft: () => this.end('left'),
    });
    this.heardMs = clock.nowMs();
    this.timer = clock.after(silenceMs, this.onTimer);
    signal.addEventListener('abort', this.onAbort);
  }

  onRequestStart(controller: StreamControl): void {
    if (this.ended) throw new Error('given up');
    this.controller = controller;
  }

  onResponseStart(_controller: StreamControl, status: number): void {
    this.heardMs = this.clock.nowMs();
    this.status = status;
    if (status === 200) this.answer({ kind: 'ok', lines: this.lines });
  }

  onResponseData(_controller: StreamControl, chunk: Buffer): void {
    this.heardMs = this.clock.nowMs();
    if (this.ended) return;
    if (this.status !== 200) {
      this.refusalBytes += chunk.length;
      if (this.refusalBytes <= REFUSAL_BYTES_MAX) this.refusal.push(chunk);
      return;
    }
    try {
      for (const { text } of this.splitter.push(chunk)) this.lines.push(JSON.parse(text ?? '') as Line);
    } catch (error) {
      this.end(messageOf(error));
    }
  }

  onResponseEnd(): void {
    if (this.status !== 200) this.answer({ kind: 'refused', problem: readProblem(this.label, this.status, Buffer.concat(this.refusal).toString('utf8')) });
    this.end('ended');
  }

  onResponseError(_controller: StreamControl, error: Error): void {
    this.fail(error);
  }

  /** Call it when the connection could not be made, or broke. */
  fail(error: unknown): void {
    const why = broken(this.controller !== null, error, this.address);
    this.end(why.reason, why);
  }

  end(reason: string, result: Unreachable = unreachable(this.controller !== null, reason)): void {
    if (this.ended) return;
    this.ended = true;
    this.timer.cancel();
    this.signal.removeEventListener('abort', this.onAbort);
    this.answer(result);
    this.lines.end();
    this.onEnd();
  }

  private answer(result: Watched<Line>): void {
    this.resolve?.(result);
    this.resolve = null;
  }

  private readonly onAbort = (): void => this.end('aborted');

  private readonly onTimer = (): void => {
    // While a slow reader has paused the stream, silence is normal.
    const silentMs = this.paused ? 0 : this.clock.nowMs() - this.heardMs;
    if (silentMs >= this.silenceMs) this.end(`nothing received for ${Math.round(silentMs)} ms`);
    else this.timer = this.clock.after(this.silenceMs - silentMs, this.onTimer);
  };
}

const REFUSAL_BYTES_MAX = 64 << 10;
