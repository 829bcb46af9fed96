import { QuorateError } from '../../protocol/errors.ts';
import { EXEC_CHUNK_BYTES, EXEC_WAIT_MS } from '../../protocol/exec.ts';
import type { ExecProgress, ExecSpec, ExecStep } from '../../protocol/schemas/exec.ts';
import type { Clock } from '../../shared/clock.ts';
import type { CommandOutput, CommandStarter, RunningCommand } from '../executors/command.ts';
import type { OutputStream } from '../executors/exec/launcher.ts';

/** One run of an instance, in which commands can be started. */
export interface ExecTarget {
  readonly start: CommandStarter;
  /** Aborts when that run is over. */
  readonly ended: AbortSignal;
}

/** The command is paused while this much of its output is unconfirmed. */
const MAX_OUTPUT_BYTES = 2 * EXEC_CHUNK_BYTES;
const MAX_OUTPUT_PARTS = 4096;

/**
 * One command of `services.exec` in an instance. The caller drives the command with requests,
 * called *steps*, which bring input or ask for output. A step that asks for the output from offset
 * 100 also *confirms* the first 100 bytes, and only then are they dropped here. Input has offsets
 * too, so a repeated step does no harm.
 */
export class ExecSession implements CommandOutput {
  /** The size of the unconfirmed output. */
  bufferedBytes = 0;
  readonly #spec: ExecSpec;
  readonly #target: ExecTarget;
  readonly #clock: Clock;
  /** The unconfirmed output, which begins at `#confirmedBytes`. */
  #output: { readonly stream: OutputStream; bytes: Buffer }[] = [];
  #confirmedBytes = 0;
  /** How much input was passed to the command, which is also the offset of the next input. */
  #stdinBytes = 0;
  /** Set from a write to the command's stdin until there is room for the next write. */
  #isWriting = false;
  #hasInputEnded = false;
  #phase: 'created' | 'running' | 'ended' = 'created';
  /** Null until the command has started, which happens some time after the phase is `running`. */
  #command: RunningCommand | null = null;
  #exitCode: number | null = null;
  /**
   * Set once the command was killed or could not start. Only a closing step succeeds after that.
   */
  #failure: QuorateError | null = null;
  readonly #waiters = new Set<() => void>();

  constructor(spec: ExecSpec, target: ExecTarget, clock: Clock) {
    this.#spec = spec;
    this.#target = target;
    this.#clock = clock;
  }

  /** The first step starts the command. Waits for at most EXEC_WAIT_MS. Throws QuorateError. */
  async step({ stdin, outputFrom, terminal, close }: ExecStep): Promise<ExecProgress> {
    if (close) {
      this.kill('it was closed');
      await this.#waitBrieflyFor(() => this.#phase !== 'running');
      return this.#buildResponse();
    }

    if (this.#phase === 'created') void this.#run();
    if (outputFrom !== undefined) this.#confirmOutput(outputFrom);

    await this.#waitBrieflyFor(() => this.#canRespond(stdin, outputFrom));

    if (this.#failure !== null) throw this.#failure;
    if (terminal !== undefined) this.#command?.resize?.(terminal);
    if (stdin !== undefined) this.#acceptInput(stdin);
    return this.#buildResponse(outputFrom);
  }

  /** A step that both reads and writes is answered as soon as either is possible. */
  #canRespond(stdin: ExecStep['stdin'], outputFrom: number | undefined): boolean {
    if (this.#failure !== null) return true;

    const wantsToRead = outputFrom !== undefined;
    const wantsToWrite = stdin !== undefined;
    if (!wantsToRead && !wantsToWrite) return this.#command !== null;

    const canRead = this.bufferedBytes > 0 || this.#exitCode !== null;
    return (wantsToRead && canRead) || (wantsToWrite && this.#canWrite);
  }

  get #canWrite(): boolean {
    return this.#command !== null && !this.#isWriting;
  }

  /**
   * Kills the command, and drops its output. The command's stdin stays open until it has exited.
   */
  kill(reason: string): void {
    this.#failure ??= new QuorateError('execInterrupted', `the command was interrupted: ${reason}`);
    this.#output = [];
    this.bufferedBytes = 0;
    this.#command?.kill();
    // A paused command must drain its output in order to end.
    this.#command?.resume();
    this.#wake();
  }

  /** Receives the command's output. Returns false if the command must pause. */
  write(stream: OutputStream, bytes: Uint8Array): boolean {
    if (this.#failure !== null) return true;
    this.#output.push({ stream, bytes: Buffer.from(bytes) });
    this.bufferedBytes += bytes.length;
    this.#wake();
    return this.#hasRoom;
  }

  get #hasRoom(): boolean {
    return this.bufferedBytes < MAX_OUTPUT_BYTES && this.#output.length < MAX_OUTPUT_PARTS;
  }

  async #run(): Promise<void> {
    const { start, ended } = this.#target;
    const onEnded = (): void => this.kill('its instance has ended');
    if (ended.aborted) return onEnded();

    this.#phase = 'running';
    ended.addEventListener('abort', onEnded);
    try {
      const command = await start(this.#spec, this);
      this.#command = command;
      if (this.#failure !== null) command.kill();
      else if (this.#hasInputEnded) command.endInput();
      this.#wake();
      this.#exitCode = await command.exited;
    } catch (error) {
      const { message } = error as Error;
      if (this.#command !== null) this.kill(message);
      this.#failure ??= new QuorateError('execUnavailable', `the command cannot start: ${message}`);
    }

    ended.removeEventListener('abort', onEnded);
    this.#phase = 'ended';
    this.#wake();
  }

  #acceptInput({ from, data, end }: NonNullable<ExecStep['stdin']>): void {
    const bytes = Buffer.from(data, 'base64');
    if (bytes.toString('base64') !== data) throw invalid('stdin.data: expected padded base64');
    if (from > this.#stdinBytes) throw invalid(`stdin.from: expected at most ${this.#stdinBytes}`);

    // A repeated step brings bytes that the command already has.
    const fresh = bytes.subarray(this.#stdinBytes - from);
    if (fresh.length > 0) {
      if (this.#hasInputEnded) throw invalid('stdin: it is closed already');
      // The response tells the caller how much was taken, and the caller sends the rest again.
      if (!this.#canWrite) return;
      this.#stdinBytes += fresh.length;
      this.#isWriting = true;
      this.#command?.write(fresh, () => {
        this.#isWriting = false;
        this.#wake();
      });
    }

    if (!end || this.#hasInputEnded) return;
    this.#hasInputEnded = true;
    this.#command?.endInput();
  }

  #confirmOutput(offset: number): void {
    if (this.#failure !== null) return;
    const end = this.#confirmedBytes + this.bufferedBytes;
    if (offset < this.#confirmedBytes || offset > end)
      throw invalid(`outputFrom: expected a number from ${this.#confirmedBytes} to ${end}`);

    let count = offset - this.#confirmedBytes;
    this.#confirmedBytes = offset;
    this.bufferedBytes -= count;
    for (const part of this.#output) {
      const { length } = part.bytes;
      part.bytes = part.bytes.subarray(count);
      count -= length;
      if (count <= 0) break;
    }
    this.#output = this.#output.filter(({ bytes }) => bytes.length > 0);

    if (this.#hasRoom) this.#command?.resume();
  }

  /**
   * Builds the response to a step. It has output only if the step has asked for the first
   * unconfirmed byte, and the exit code only after all output has been confirmed.
   */
  #buildResponse(outputFrom?: number): ExecProgress {
    return {
      stdinBytes: this.#stdinBytes,
      output: outputFrom === this.#confirmedBytes ? this.#encodeNextOutput() : [],
      exitCode: this.bufferedBytes === 0 ? this.#exitCode : null,
    };
  }

  /** Encodes the start of the unconfirmed output, and joins adjacent parts of the same stream. */
  #encodeNextOutput(): ExecProgress['output'] {
    const runs: { readonly stream: OutputStream; readonly parts: Buffer[] }[] = [];
    let room = EXEC_CHUNK_BYTES;
    for (const { stream, bytes } of this.#output) {
      if (room <= 0 || runs.length >= MAX_OUTPUT_PARTS) break;
      if (runs.at(-1)?.stream !== stream) runs.push({ stream, parts: [] });
      runs.at(-1)?.parts.push(bytes.subarray(0, room));
      room -= bytes.length;
    }

    return runs.map(({ stream, parts }) => ({
      stream,
      data: Buffer.concat(parts).toString('base64'),
    }));
  }

  /** Resolves when the condition is true, or else after EXEC_WAIT_MS. */
  #waitBrieflyFor(condition: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      const finish = (): void => {
        timer.cancel();
        this.#waiters.delete(check);
        resolve();
      };
      const check = (): void => {
        if (condition()) finish();
      };
      const timer = this.#clock.after(EXEC_WAIT_MS, finish);
      this.#waiters.add(check);
      check();
    });
  }

  #wake(): void {
    for (const check of this.#waiters) check();
  }
}

const invalid = (detail: string): QuorateError => new QuorateError('invalidRequest', detail);
