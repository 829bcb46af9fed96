/*
 * Runs a command in an instance of a service. The client creates the command, and then calls
 * `continueExec` in three concurrent loops: one sends the input, one fetches the output, and one
 * shows the worker that the caller is still there. Input and output are addressed by offsets, so
 * every call is safe to repeat.
 */

import { QuorateError } from '../../protocol/errors.ts';
import { EXEC_CHUNK_BYTES, EXEC_WAIT_MS } from '../../protocol/exec.ts';
import type { ExecProgress, ExecStep, TerminalSize } from '../../protocol/schemas/exec.ts';
import { pause } from '../../shared/clock.ts';
import type { Caller } from '../caller.ts';
import { checkOptions } from '../check-options.ts';
import { copyValue } from '../copy-value.ts';
import { isRequestAtFault } from '../transport/response.ts';

/**
 * A destination for output, such as a Node.js stream. The command waits while the writer is busy.
 * The writer is not closed when the command ends.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface ExecWriter {
  /** Must call `done` when it can take more, or with an error, which kills the command. */
  write(bytes: Uint8Array, done: (error?: Error | null) => void): unknown;
}

/**
 * The options of `services.exec`.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface ExecOptions {
  /**
   * The instance to run the command in. Default: the newest healthy instance, or else an instance
   * that is running.
   */
  readonly instanceId?: string | undefined;
  /** The input, such as a stream. If it throws, the command is killed. Default: an empty input. */
  readonly stdin?: string | Uint8Array | AsyncIterable<string | Uint8Array> | undefined;
  /** Where to write the command's stdout. By default, up to 16 MiB of it is returned as text. */
  readonly stdout?: ExecWriter | undefined;
  /** Where to write the command's stderr. The default is the same as for `stdout`. */
  readonly stderr?: ExecWriter | undefined;
  /** Gives a command in a container a terminal of this size. All its output is then stdout. */
  readonly terminal?: TerminalSize | undefined;
  /** Called before the start if the command gets a terminal, with a function that resizes it. */
  readonly onTerminal?: ((resize: (size: TerminalSize) => void) => void) | undefined;
  /** Kills the command. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * How a command in an instance has ended.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface ExecResult {
  /** The instance in which it ran. */
  readonly instanceId: string;
  /**
   * The command's exit code. It is 128 + N if the signal N ended the command, and 126 or 127 if the
   * program could not be started.
   */
  readonly exitCode: number;
  /** The output as UTF-8. Empty if the option `stdout` has taken it. */
  readonly stdout: string;
  /** Like `stdout`. */
  readonly stderr: string;
}

type Send = (step: ExecStep) => Promise<ExecProgress>;
type Writers = Readonly<Record<'stdout' | 'stderr', ExecWriter>>;

const MAX_COLLECTED_BYTES = 16 << 20;
const CLOSE_LIMITS = { timeoutMs: 2 * EXEC_WAIT_MS, attemptMs: 2 * EXEC_WAIT_MS };

/** Runs a command in an instance of a service: see `ServicesApi.exec`. */
export async function runCommand(
  caller: Caller,
  service: string,
  command: readonly string[],
  given: ExecOptions,
): Promise<ExecResult> {
  checkOptions('exec', given, {
    instanceId: true,
    stdin: true,
    stdout: true,
    stderr: true,
    terminal: true,
    onTerminal: true,
    signal: true,
  });

  // Streams and writers are not copied.
  const options = { ...given };
  const { stdin: source = '', terminal, instanceId: wanted } = options;
  const stdin = ArrayBuffer.isView(source) ? copyValue(source) : source;
  const stop = new AbortController();
  const signal = options.signal ? AbortSignal.any([stop.signal, options.signal]) : stop.signal;
  const fail = (error: unknown): void => stop.abort(error);
  // A stream that fails before it is read, such as that of a missing file, must not go unhandled.
  (stdin as Partial<NodeJS.EventEmitter>).on?.('error', fail);

  const limits = { ...caller.limitsFor(EXEC_WAIT_MS), signal };
  const body = {
    command,
    ...(wanted !== undefined && { instanceId: wanted }),
    ...(terminal && { terminal }),
  };
  const created = await caller.request('createExec', { params: { id: service }, body }, limits);
  const { id, instanceId } = created;

  const toInput = (step: ExecStep) => ({ params: { id }, body: { instanceId, ...step } });
  const send: Send = (step) =>
    caller.request('continueExec', toInput(step), limits).catch(throwAsInterrupted);
  /**
   * The worker kills a command that gets no calls for some time (its *lease*). This loop prevents
   * that while a slow output writer holds up the other calls.
   */
  const keepAlive = async (): Promise<void> => {
    for (;;) {
      await pause(caller.context.clock, EXEC_WAIT_MS, signal);
      await send({});
    }
  };

  const [stdout, stderr] = [new Collector('stdout'), new Collector('stderr')];
  const writers = { stdout: options.stdout ?? stdout, stderr: options.stderr ?? stderr };
  // The resizes form a chain, so that an older size cannot overtake a newer one.
  let resized: Promise<unknown> = Promise.resolve();
  try {
    if (created.hasTerminal)
      options.onTerminal?.((size) => {
        resized = resized.then(() => send({ terminal: size })).catch(fail);
      });
    const exitCode = await new Promise<number>((resolve, reject) => {
      signal.addEventListener('abort', () => reject(signal.reason), { once: true });
      copyOutput(send, writers).then(resolve, reject);
      copyInput(send, stdin).catch(reject);
      keepAlive().catch(reject);
    });
    return { instanceId, exitCode, stdout: stdout.text(), stderr: stderr.text() };
  } finally {
    stop.abort();
    // If this fails too, the worker kills the command at the end of its lease.
    await caller.request('continueExec', toInput({ close: true }), CLOSE_LIMITS).catch(() => {});
  }
}

/**
 * Turns a temporary error into `execInterrupted`. The original error would invite the caller to
 * retry, although a part of the command may already have run.
 */
function throwAsInterrupted(cause: unknown): never {
  if (!(cause instanceof QuorateError) || isRequestAtFault(cause.code)) throw cause;
  const detail = `the command was interrupted: its node could not be reached (${cause.code})`;
  throw new QuorateError('execInterrupted', detail, null, { cause });
}

async function copyInput(send: Send, source: NonNullable<ExecOptions['stdin']>): Promise<void> {
  const chunks = typeof source === 'string' || ArrayBuffer.isView(source) ? [source] : source;
  let from = 0;
  let unsent = Buffer.alloc(0);
  let sending = Promise.resolve();

  const sendAll = async (): Promise<void> => {
    while (unsent.length > 0) {
      const data = unsent.toString('base64', 0, EXEC_CHUNK_BYTES);
      // `stdinBytes` is how much of the whole input the worker has accepted so far.
      const { stdinBytes } = await send({ stdin: { from, data } });
      unsent = unsent.subarray(stdinBytes - from);
      from = stdinBytes;
    }
  };

  // What is read during one call goes into the next, so small chunks do not cost a call each.
  for await (const chunk of chunks) {
    // A running `sendAll` continues until `unsent` is empty, so it will send this chunk too.
    const isSending = unsent.length > 0;
    unsent = Buffer.concat([unsent, typeof chunk === 'string' ? Buffer.from(chunk) : chunk]);
    if (!isSending) {
      sending = sendAll();
      // The error is thrown later, where `sending` is awaited.
      sending.catch(() => {});
    }
    if (unsent.length >= EXEC_CHUNK_BYTES) await sending;
  }

  await sending;
  await send({ stdin: { from, data: '', end: true } });
}

/** Returns the exit code, which the worker sends only after all output has been fetched. */
async function copyOutput(send: Send, writers: Writers): Promise<number> {
  let outputFrom = 0;
  for (;;) {
    const { output, exitCode } = await send({ outputFrom });
    if (exitCode !== null) return exitCode;
    for (const { stream, data } of output) {
      const bytes = Buffer.from(data, 'base64');
      outputFrom += bytes.length;
      await new Promise<void>((resolve, reject) =>
        writers[stream].write(bytes, (error) => (error ? reject(error) : resolve())),
      );
    }
  }
}

/** Keeps the output in memory, if the caller has given no writer for it. */
class Collector implements ExecWriter {
  readonly #name: string;
  readonly #chunks: Uint8Array[] = [];
  #bytes = 0;

  constructor(name: string) {
    this.#name = name;
  }

  write(bytes: Uint8Array, done: () => void): void {
    this.#bytes += bytes.length;
    if (this.#bytes > MAX_COLLECTED_BYTES)
      throw new QuorateError(
        'execInterrupted',
        `the command was killed after ${MAX_COLLECTED_BYTES} bytes of output: pass a stream as the option ${this.#name}`,
      );
    this.#chunks.push(bytes);
    done();
  }

  text(): string {
    return Buffer.concat(this.#chunks).toString();
  }
}
