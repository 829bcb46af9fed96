import type { ExecSpec, TerminalSize } from '../../protocol/schemas/exec.js';
import type { OutputStream } from './exec/launcher.js';

/** Receives the output of a command. */
export interface CommandOutput {
  /** Takes the bytes in any case. False asks for a pause until `RunningCommand.resume`. */
  write(stream: OutputStream, bytes: Uint8Array): boolean;
  /** How many bytes wait for their reader. */
  readonly bufferedBytes: number;
}

/** A command that runs in an instance, for `quorate services exec`. */
export interface RunningCommand {
  /** The exit code, once all output was written and its processes are gone. Rejects if unknown. */
  readonly exited: Promise<number>;
  /** Writes to stdin, and calls `onDrained` when there is room for the next write. */
  write(bytes: Buffer, onDrained: () => void): void;
  /** Closes stdin after what was written. Nothing else closes it while the command runs. */
  endInput(): void;
  resume(): void;
  resize?(size: TerminalSize): void;
  /** Kills it and the processes that it has started. So does the death of the worker. */
  kill(): void;
}

/** Starts a command with the user, environment and limits of an instance. */
export type CommandStarter = (spec: ExecSpec, output: CommandOutput) => Promise<RunningCommand>;
