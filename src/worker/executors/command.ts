import type { ExecSpec, TerminalSize } from '../../protocol/schemas/exec.ts';
import type { OutputStream } from './exec/launcher.ts';

/** Receives the output of a command. */
export interface CommandOutput {
  /**
   * Always accepts the bytes. Returns false to ask the command to pause its output until
   * `RunningCommand.resume` is called.
   */
  write(stream: OutputStream, bytes: Uint8Array): boolean;
  /** How many bytes wait for their reader. */
  readonly bufferedBytes: number;
}

/** A command that runs in an instance, for `quorate services exec`. */
export interface RunningCommand {
  /**
   * Resolves with the exit code, once all output has been written and the command's processes are
   * gone. Rejects if the exit code is unknown.
   */
  readonly exited: Promise<number>;
  /** Writes to stdin, and calls `onDrained` when there is room for the next write. */
  write(bytes: Buffer, onDrained: () => void): void;
  /** Closes stdin after what was written. Nothing else closes it while the command runs. */
  endInput(): void;
  resume(): void;
  resize?(size: TerminalSize): void;
  /** Kills the command and the processes that it has started. They also die if the worker dies. */
  kill(): void;
}

/** Starts a command with the user, environment and limits of an instance. */
export type CommandStarter = (spec: ExecSpec, output: CommandOutput) => Promise<RunningCommand>;
