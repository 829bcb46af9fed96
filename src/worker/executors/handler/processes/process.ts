import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { constants, tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { OUTPUT_HEADING } from '../../../../model/tasks/error-text.ts';
import { stringifyJson } from '../../../../model/util/json-numbers.ts';
import { parseToken } from '../../../../protocol/token.ts';
import type { Clock, Timer } from '../../../../shared/clock.ts';
import type { Logger } from '../../../../shared/logger.ts';
import { oomScoreAdjFor } from '../../../resources/cgroups.ts';
import type { OutputStream, ProcessLauncher, Program, ProgramExit } from '../../exec/launcher.ts';
import { explainStartError } from '../../exec/start-error.ts';
import { signalName } from '../../signals.ts';
import {
  type Message,
  MessageReader,
  parseReady,
  processError,
  protocolError,
  type Ready,
} from './messages.ts';
import { WorkerOutput } from './worker-output.ts';

/** How long a process may take to exit after the end of its input. */
const EXIT_GRACE_MS = 2000;
/** How long to wait for a killed process, which may hang in a driver. */
export const KILL_WAIT_MS = 5000;
/** How much of a process's output is kept to explain a failed start. */
const MAX_START_CHARS = 8192;

const ENDED_BY_WORKER = processError('processExited', "the worker has ended the handler's process");
export const IGNORED_STOP = processError(
  'processExited',
  'a handler did not stop within its stop timeout',
);

export interface ProcessOptions {
  /** The absolute path of the file with the handlers, or the name of a Python module. */
  readonly file: string;
  /** The interpreter and the files of python/, or null if the file is itself a program. */
  readonly python: {
    readonly interpreter: string;
    readonly files: Readonly<Record<string, string>>;
  } | null;
  readonly createLauncher: () => Promise<ProcessLauncher>;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface ProcessEvents {
  /** If it throws, the start has failed. */
  onReady(ready: Ready): void;
  onRetired(): void;
}

/** An attempt that a process runs. */
export interface ProcessListener {
  /** Throws if the message breaks the protocol. */
  onMessage(message: Message): void;
  onOutput(stream: OutputStream, chunk: Uint8Array): void;
  /** The process and its descendants are gone. */
  onEnd(cause: Error): void;
}

/**
 * One long-lived process with handlers, and its descendants. With one slot, all its messages and
 * output belong to its attempt. With more, each message names an epoch, and output goes to the
 * worker's log.
 *
 *   loading -> ready     it has sent `ready`
 *   ready   -> retired   a handler has ignored a stop. It takes no more attempts
 *   retired -> ending    only such handlers are left, and it is killed
 *   any     -> ending    it exits, breaks the protocol, or is ended by its pool
 */
export class HandlerProcess {
  /** Resolves with the cause when the process and its descendants are gone. */
  readonly ended: Promise<Error>;
  readonly #options: ProcessOptions;
  readonly #events: ProcessEvents;
  readonly #reader = new MessageReader();
  #launcher: ProcessLauncher | null = null;
  /** The running attempts, by epoch: the number that identifies an attempt. */
  readonly #listeners = new Map<unknown, ProcessListener>();
  /** The epochs of the attempts that have ever ignored a stop. */
  readonly #overdue = new Set<unknown>();
  readonly #output = new WorkerOutput((stream, text) => this.#log(stream, text));
  #slots = 1;
  #hasLoaded = false;
  /** The end of the process's output while it loads. It is cleared when the process is ready. */
  #startOutput = '';
  /** Why the process is ending, or null. */
  #cause: Error | null = null;
  #timer: Timer | null = null;
  #tasks = 0;

  constructor(options: ProcessOptions, events: ProcessEvents) {
    this.#options = options;
    this.#events = events;

    this.ended = this.#run()
      .catch((error: Error) => this.kill(error))
      .then(() => {
        // Every way of ending has set a cause by now.
        const cause = this.#cause as Error;
        this.#timer?.cancel();
        this.#output.end();
        for (const listener of this.#listeners.values()) listener.onEnd(cause);
        return this.#startOutput
          ? new Error(cause.message + OUTPUT_HEADING + this.#startOutput.trimEnd())
          : cause;
      });
  }

  /** Whether the process has loaded its handlers, and takes attempts. */
  get isReady(): boolean {
    return this.#hasLoaded && !this.isRetired && !this.isEnding;
  }

  get isRetired(): boolean {
    return this.#overdue.size > 0;
  }

  get isEnding(): boolean {
    return this.#cause !== null;
  }

  /** How many attempts the process runs at once. */
  get slots(): number {
    return this.#slots;
  }

  /**
   * Whether `interrupt` works. Only our own Python package turns the signal into an exception, and
   * that exception cannot be aimed at one of several tasks.
   */
  get canInterrupt(): boolean {
    return this.#options.python !== null && this.#slots === 1;
  }

  /** Whether the process is ending because `end` was called. */
  get wasEndedByWorker(): boolean {
    return this.#cause === ENDED_BY_WORKER;
  }

  /** How many attempts the process has begun. */
  get tasks(): number {
    return this.#tasks;
  }

  attach(
    epoch: number,
    listener: ProcessListener,
    secrets: Readonly<Record<string, string>>,
  ): void {
    this.#listeners.set(epoch, listener);
    this.#output.addSecrets(secrets);
    this.#tasks++;
  }

  detach(epoch: number): void {
    this.#listeners.delete(epoch);
    this.#killIfOnlyOverdue();
  }

  /** Raises an exception in the handler: see python/quorate/_process/signals.py. */
  interrupt(): void {
    this.#launcher?.stop(constants.signals.SIGWINCH);
  }

  /** This attempt has ignored a stop. The process is killed once its other attempts have ended. */
  retire(epoch: number): void {
    this.#overdue.add(epoch);
    this.#killIfOnlyOverdue();
    this.#events.onRetired();
  }

  #killIfOnlyOverdue(): void {
    if (!this.isRetired) return;
    const runningEpochs = [...this.#listeners.keys()];
    if (runningEpochs.every((epoch) => this.#overdue.has(epoch))) this.kill(IGNORED_STOP);
  }

  send(message: Message): void {
    if (!this.isEnding) this.#launcher?.send(`${stringifyJson(message)}\n`);
  }

  /** Kills the process. If it is already ending, it keeps its earlier cause. */
  kill(cause: Error): void {
    this.#cause ??= cause;
    this.#launcher?.kill();
  }

  /** Lets an idle process exit by itself, so that it can clean up. Kills any other. */
  end(): void {
    if (this.isEnding) return;
    if (this.isReady && this.#listeners.size === 0) {
      this.#cause = ENDED_BY_WORKER;
      this.#launcher?.endInput();
      this.#timer = this.#options.clock.after(EXIT_GRACE_MS, () => this.kill(ENDED_BY_WORKER));
    } else {
      this.kill(ENDED_BY_WORKER);
    }
  }

  async #run(): Promise<void> {
    const { python, createLauncher } = this.#options;
    // Let the worker's constructor finish first. It may still move the worker's process into the
    // control group that child processes must inherit.
    await Promise.resolve();
    this.#launcher = await createLauncher();

    let scratch: string | null = null;
    try {
      if (this.isEnding) return;

      // Do not await anything between here and the launch. If the worker dies, the supervisor
      // removes this directory, but it learns of the directory only at the launch.
      scratch = createScratchDirectory();
      if (python !== null) writePythonSources(scratch, python.files);
      await this.#launch(this.#launcher, toProgram(this.#options, scratch));
    } finally {
      if (scratch !== null) await rm(scratch, { recursive: true, force: true }).catch(() => {});
      this.#launcher?.close();
      this.#launcher = null;
    }
  }

  #launch(launcher: ProcessLauncher, program: Program): Promise<void> {
    // Even after an exit, the kill is needed: it records the cause, and ends the descendants.
    const killWithCause = (text: string): void => this.kill(processError('processExited', text));
    let hasBrokenProtocol = false;

    return new Promise((onEmpty) =>
      launcher.run(program, {
        output: (stream, chunk) => this.#onOutput(stream, chunk),
        onChannelData: (chunk) => {
          if (hasBrokenProtocol) return;
          try {
            for (const message of this.#reader.read(chunk)) this.#onMessage(message);
          } catch (error) {
            hasBrokenProtocol = true;
            // Replace any earlier cause. An exit can be reported before the last lines have been
            // read, and the invalid message explains more than the exit does.
            this.#cause = error as Error;
            launcher.kill();
          }
        },
        onStartError: (failure) => {
          const hint = this.#options.python
            ? '. Name the interpreter with --python, or the option python'
            : '';
          killWithCause(`${explainStartError(program, failure).error}${hint}`);
        },
        onInterrupted() {},
        onExit: (exit) => killWithCause(`the handler's process ${describeExit(exit)}`),
        onEmpty,
        onLost(reason) {
          killWithCause(`the supervisor of the handler's process has ended (${reason})`);
          onEmpty();
        },
      }),
    );
  }

  get #onlyListener(): ProcessListener | undefined {
    return this.#slots === 1 ? this.#listeners.values().next().value : undefined;
  }

  #onMessage(message: Message): void {
    const listener = this.#onlyListener ?? this.#listeners.get(message['epoch']);
    if (listener !== undefined) {
      listener.onMessage(message);
      return;
    }
    if (this.#hasLoaded) throw protocolError('a message for no task that it runs');
    if (this.isEnding) return;

    const ready = parseReady(message);
    this.#hasLoaded = true;
    this.#startOutput = '';
    this.#slots = ready.slots;
    this.#events.onReady(ready);
  }

  #onOutput(stream: OutputStream, chunk: Uint8Array): void {
    const listener = this.#onlyListener;
    if (listener === undefined) this.#output.write(stream, chunk);
    else listener.onOutput(stream, chunk);
  }

  #log(stream: OutputStream, text: string): void {
    const { file, logger } = this.#options;
    if (!this.#hasLoaded) this.#startOutput = (this.#startOutput + text).slice(-MAX_START_CHARS);
    if (text.trim() !== '') logger.log('info', text.trimEnd(), { file, stream });
  }
}

/** The sources must be real files, because the processes of `multiprocessing` import them again. */
function writePythonSources(scratch: string, files: Readonly<Record<string, string>>): void {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(scratch, path)), { recursive: true });
    writeFileSync(join(scratch, path), text);
  }
}

function toProgram({ file, python }: ProcessOptions, scratch: string): Program {
  return {
    // -u also turns off the buffers of C's stdio, so output cannot reach a later task's log.
    argv:
      python === null ? [file] : [python.interpreter, '-u', join(scratch, 'quorate-main.py'), file],
    environment: omitTokens(process.env),
    cwd: null,
    scratch,
    user: null,
    oomScoreAdj: oomScoreAdjFor(0),
    mergeOutput: false,
    groups: [],
    hasChannel: true,
  };
}

function describeExit({ code, signal }: ProgramExit): string {
  if (signal === null) return `exited with code ${code}`;
  const name = signalName(signal) ?? `signal ${signal}`;
  const hint = name === 'SIGKILL' ? ', perhaps for lack of memory' : '';
  return `was ended by ${name}${hint}`;
}

/**
 * Removes Quorate's tokens from an environment. An application may keep a token under any name, so
 * the values are checked too. A token with the role `submit` is kept if it has such a custom name,
 * so that handlers can submit tasks.
 */
function omitTokens(environment: NodeJS.ProcessEnv): Record<string, string> {
  const kept = Object.entries(environment as Record<string, string>).filter(([name, value]) => {
    if (/^QUORATE_\w*TOKEN/.test(name)) return false;
    const role = parseToken(value.trim())?.role;
    return role == null || role === 'submit';
  });
  return Object.fromEntries(kept);
}

function createScratchDirectory(): string {
  try {
    return mkdtempSync(resolve(tmpdir(), 'quorate-handlers-'));
  } catch (error) {
    throw new Error(
      `the handler's process needs a temporary directory (${(error as Error).message}). Set TMPDIR to a directory in which the worker can write`,
    );
  }
}
