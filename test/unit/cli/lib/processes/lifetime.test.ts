/** Which signals stop a server process. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.setTimeout(200_000);

const HOST = join(import.meta.dirname, 'lifetime-host.ts');

/** Starts lifetime-host.ts with the given command, which prints its pid and its stop signal. */
async function serve(
  t: Test,
  command: string,
  args: readonly string[],
): Promise<{ readonly pid: number; getOutput(): string }> {
  const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  let text = '';
  child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    text += chunk;
  });

  await waitUntil('it serves', () => /pid \d+/.test(text));
  const pid = Number(/pid (\d+)/.exec(text)?.[1]);
  t.teardown(() => {
    if (child.exitCode === null) child.kill('SIGKILL');
  });
  return { pid, getOutput: () => text };
}

t.test(
  'closing a terminal stops a process started in it, unless it runs under nohup',
  async (t) => {
    const underNohup = await serve(t, 'nohup', [process.execPath, HOST]);
    process.kill(underNohup.pid, 'SIGHUP');
    process.kill(underNohup.pid, 'SIGTERM');
    await waitUntil('it ends', () => /SIG/.test(underNohup.getOutput()));
    t.match(underNohup.getOutput(), /\nSIGTERM\n/, 'the earlier SIGHUP was ignored');

    // script(1) gives it a terminal.
    const onTerminal = await serve(t, 'script', [
      '-qec',
      `'${process.execPath}' '${HOST}'`,
      '/dev/null',
    ]);
    process.kill(onTerminal.pid, 'SIGHUP');
    await waitUntil('it ends', () => /SIG/.test(onTerminal.getOutput()));
    t.match(onTerminal.getOutput(), /SIGHUP/);
  },
);
