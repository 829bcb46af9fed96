/** The reaper is a shell process that stops the programs of a killed worker. */

import { spawn } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { silentLogger } from '../../../../../src/shared/logger.ts';
import { ProcessReaper } from '../../../../../src/worker/executors/exec/reaper.ts';
import t from '../../../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../../../support/linux.ts';
import { waitUntil } from '../../../../support/wait.ts';
import { folder, isRunning } from '../../../../support/worker/programs.ts';

t.setTimeout(300_000);

t.test(
  'exec: a killed reaper is replaced, and the new one knows the running programs',
  NEEDS_LINUX,
  async (t) => {
    const directory = folder(t);
    const reaper = new ProcessReaper(silentLogger);
    const first = spawn('sleep', ['600'], { detached: true, stdio: 'ignore' });
    t.teardown(() => first.kill('SIGKILL'));
    /** The children of this process whose command line has a piece of the reaper's script. */
    const listReapers = (): number[] =>
      readFileSync(`/proc/${process.pid}/task/${process.pid}/children`, 'utf8')
        .trim()
        .split(' ')
        .map(Number)
        .filter(
          (pid) =>
            pid > 0 &&
            isRunning(pid) &&
            readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes('read -r change group'),
        );

    reaper.add(first.pid as number);
    await waitUntil('a reaper', () => listReapers().length === 1);

    const [firstReaper] = listReapers() as [number];
    process.kill(firstReaper, 'SIGKILL');
    // Wait until this process has reaped the reaper, and so knows that it died.
    await waitUntil('it is gone', () => !existsSync(`/proc/${firstReaper}`));
    await new Promise((resolve) => setImmediate(resolve));

    // Adding the next program starts a new reaper. This program records its SIGTERM.
    const second = spawn(
      'sh',
      [
        '-c',
        `trap 'echo asked > ${join(directory, 'asked')}; exit' TERM; echo > ${join(directory, 'up')}; while :; do sleep 0.1; done`,
      ],
      {
        detached: true,
        stdio: 'ignore',
      },
    );
    t.teardown(() => second.kill('SIGKILL'));
    await waitUntil('the second runs', () => existsSync(join(directory, 'up')));
    reaper.add(second.pid as number);

    const third = spawn('sleep', ['600'], { detached: true, stdio: 'ignore' });
    t.teardown(() => third.kill('SIGKILL'));
    reaper.add(third.pid as number);
    reaper.remove(third.pid as number);
    await waitUntil(
      'another reaper',
      () => listReapers().length === 1 && listReapers()[0] !== firstReaper,
    );

    // To the reaper, this looks like the death of its worker.
    reaper.close();
    await waitUntil(
      'both were ended',
      () => !isRunning(first.pid as number) && !isRunning(second.pid as number),
    );
    t.ok(existsSync(join(directory, 'asked')));
    await waitUntil('the reaper has ended', () => listReapers().length === 0);
    t.ok(isRunning(third.pid as number), 'a group that was taken off the list is left alone');
  },
);

t.test(
  'exec: a reaper that fails to start throws nothing, and is retried with the next program',
  NEEDS_LINUX,
  async (t) => {
    // The host acts as a worker. It is out of file descriptors when its first program needs a
    // reaper, but not for its second program.
    const host = spawn(
      '/bin/sh',
      [
        '-c',
        'ulimit -n 200; exec "$@"',
        'sh',
        process.execPath,
        join(import.meta.dirname, 'reaper-host.ts'),
      ],
      {
        stdio: ['ignore', 'pipe', 'inherit'],
      },
    );
    t.teardown(() => host.kill('SIGKILL'));

    let text = '';
    host.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      text += chunk;
    });
    await waitUntil('the host has printed its status', () => text.endsWith('\n'));
    const status = JSON.parse(text) as { threw: boolean; warned: string[]; pids: number[] };
    t.teardown(() => {
      for (const pid of status.pids) if (isRunning(pid)) process.kill(pid, 'SIGKILL');
    });

    t.match(status, {
      threw: false,
      warned: [/^warn \/bin\/sh cannot be started to guard programs/],
    });
    t.ok(status.pids.every(isRunning));

    host.kill('SIGKILL');
    await waitUntil('both programs have ended', () => !status.pids.some(isRunning));
  },
);
