import { addAbortSignal } from 'node:stream';
import type Docker from 'dockerode';
import { sleep, systemClock } from '../../../shared/clock.ts';
import type { CommandRunner } from '../executor.ts';

const MAX_OUTPUT_CHARS = 65_536;
const START_POLL_MS = 100;
const EXIT_POLL_MS = 20;

/**
 * Runs a health check in a container. The engine cannot kill the command, so aborting `signal` only
 * ends the wait for the result.
 */
export async function runCheckCommand(
  container: Docker.Container,
  ...[argv, signal, onStarted]: Parameters<CommandRunner>
): ReturnType<CommandRunner> {
  const options = { Cmd: [...argv], AttachStdout: true, AttachStderr: true, Tty: true };
  const exec = await container.exec({ ...options, abortSignal: signal });
  const stream = await exec.start({ Tty: true, abortSignal: signal });
  const inspect = () => exec.inspect({ abortSignal: signal });

  // Docker accepts the start before the command exists. Only a process ID shows that it has begun.
  const isRunning = (): Promise<boolean> =>
    inspect().then(
      ({ Running, Pid }) => Running && Pid > 0,
      () => false,
    );
  let hasEnded = false;
  const watchStart = async (): Promise<void> => {
    do await sleep(systemClock, START_POLL_MS);
    while (!hasEnded && !(await isRunning()));
    if (!hasEnded) onStarted(isRunning);
  };
  void watchStart();

  try {
    let output = '';
    for await (const chunk of addAbortSignal(signal, stream))
      output = `${output}${chunk}`.slice(-MAX_OUTPUT_CHARS);

    let state = await inspect();
    // The output can end before the engine has the exit code.
    while (state.Running) {
      await sleep(systemClock, EXIT_POLL_MS);
      state = await inspect();
    }
    return { error: state.ExitCode === 0 ? null : `exited with code ${state.ExitCode}`, output };
  } finally {
    hasEnded = true;
  }
}
