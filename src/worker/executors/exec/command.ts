import type { CommandOutput, RunningCommand } from '../command.js';
import type { Program } from './launcher.js';
import { explainStartError } from './start-error.js';
import type { Supervisor } from './supervisor.js';

/** Runs a command under a supervisor of its own, in the control groups of the program `instance`. */
export function runBeside(
  supervisor: Supervisor,
  instance: Program,
  argv: readonly string[],
  output: CommandOutput,
): RunningCommand {
  // A supervisor removes the scratch directory that it is given. Give it none, because the instance
  // still needs that directory.
  const program = { ...instance, argv, mergeOutput: false, scratch: '' };
  let exitCode = 0;
  supervisor.openInput();

  const exited = new Promise<number>((resolve, reject) => {
    supervisor.run(program, {
      output(stream, chunk) {
        if (!output.write(stream, chunk)) supervisor.setPaused(true);
      },
      onStartError(failure) {
        const explained = explainStartError(program, failure);
        output.write('stderr', Buffer.from(`${explained.error}\n`));
        exitCode = explained.exitCode ?? 126;
      },
      onInterrupted() {},
      onExit({ code, signal }) {
        exitCode = code ?? 128 + (signal as number);
        supervisor.kill();
      },
      onEmpty: () => resolve(exitCode),
      onLost: (reason) => reject(new Error(`its supervisor has ended (${reason})`)),
    });
  });

  return {
    exited: exited.finally(() => supervisor.close()),
    write: (bytes, onDrained) => supervisor.writeInput(bytes, onDrained),
    endInput: () => supervisor.endInput(),
    resume: () => supervisor.setPaused(false),
    kill: () => supervisor.kill(),
  };
}
