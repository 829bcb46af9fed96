/** Which signals stop a server process, and which signals are duplicates of an earlier signal. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { createDuplicateCheck } from '../../../src/cli/lib/lifetime.js';
import t, { type Test } from '../../exact-tap.js';
import { ManualClock } from '../../manual-clock.js';
import { waitUntil } from '../worker/programs.js';

t.setTimeout(200_000);

const HOST = join(import.meta.dirname, 'lifetime-host.js');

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

t.test('a Ctrl-C that npm passes on does not count as a second one', async (t) => {
  /** Sends a SIGINT, another 5 ms later, and a third 2 s later, under this npm script. */
  const findDuplicates = (script: string | undefined): boolean[] => {
    const clock = new ManualClock();
    const isDuplicate = createDuplicateCheck({ npm_lifecycle_script: script }, clock);
    return [0, 5, 2000].map((afterMs) => {
      clock.jump(afterMs);
      return isDuplicate('SIGINT');
    });
  };

  for (const script of ["'quorate'", '"quorate"', 'quorate dev'])
    t.same(findDuplicates(script), [false, true, false], script);
  for (const script of [undefined, 'make test'])
    t.same(findDuplicates(script), [false, false, false], `under ${script}`);
});

t.test('the two SIGTERMs of timeout(1) count as one', async (t) => {
  const clock = new ManualClock();
  const isDuplicate = createDuplicateCheck({}, clock);
  t.strictSame(
    [isDuplicate('SIGTERM'), isDuplicate('SIGTERM'), isDuplicate('SIGINT')],
    [false, true, false],
  );

  clock.jump(2000);
  t.equal(isDuplicate('SIGTERM'), false);
});
