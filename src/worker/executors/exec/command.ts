import type { CommandOutput, RunningCommand } from '../command.ts';
import { SIGNAL_EXIT_BASE } from './exit-outcome.ts';
import type { Program } from './launcher.ts';
import { explainStartError, NOT_RUNNABLE } from './start-error.ts';
import type { Supervisor } from './supervisor.ts';

/**
 * Runs a command for `quorate services exec`. The command has a supervisor of its own, but shares
 * the user, environment and control groups of the service's program, `instance`.
 */
export function runBeside(
  supervisor: Supervisor,
  instance: Program,
  argv: readonly string[],
  output: CommandOutput,
): RunningCommand {
  // A supervisor removes the scratch directory that it is given. Give it none, because the instance
  // still needs that directory.
  const program = { ...instance, argv, mergeOutput: false, scratch: '', stdin: undefined };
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
        exitCode = explained.exitCode ?? NOT_RUNNABLE;
      },
      onInterrupted() {},
      onExit({ code, signal }) {
        exitCode = code ?? SIGNAL_EXIT_BASE + (signal as number);
        // End whatever the command has left running, which leads to `onEmpty`.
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
