/**
 * An attempt includes every process that its program starts. These tests use real processes, with
 * each kind of isolation.
 *
 * The *isolation* is how a worker finds all processes of an attempt: through a PID `namespace`,
 * through the process `tree` below a supervisor, or through a process `group`.
 *
 * `sh` starts a Bash script as an attempt. The arguments of an attempt's `stop` are the reason and
 * the grace period in milliseconds. Scripts show how far they have got by writing files, which
 * `written` reads. `uniqueSleep` returns a very long duration, by which `processes` finds a `sleep`
 * among all command lines.
 */

import { spawn } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import type { Isolation } from '../../../../../src/worker/executors/exec/launcher.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { containing } from '../../../../support/pattern.ts';
import { waitUntil } from '../../../../support/wait.ts';
import {
  folder,
  launcher,
  processes,
  uniqueSleep,
  written,
} from '../../../../support/worker/programs.ts';

t.setTimeout(300_000);

/** Works until SIGTERM, then needs a moment to save. */
const saver = (file: string): string =>
  `bash -c 'trap "sleep 0.3; echo saved >> ${file}; exit" TERM; echo up >> ${file}; while :; do sleep 0.02; done'`;

/**
 * Common ways to start a program. In most, the first process exits before the one that does the
 * work.
 */
const SHAPES: readonly {
  readonly name: string;
  readonly script: (saver: string, folder: string) => string;
  /** The work leaves the process group, so the isolation `group` cannot find it. */
  readonly leavesGroup?: true;
}[] = [
  { name: 'a command followed by another', script: (saver) => `${saver}; true` },
  { name: 'a pipe', script: (saver, dir) => `${saver} | tee ${dir}/log` },
  { name: 'a program in the background', script: (saver) => `${saver} & wait` },
  { name: 'a process substitution', script: (saver) => `cat < <(${saver})` },
  {
    name: 'timeout(1), which makes a process group',
    script: (saver) => `timeout 1h ${saver}; true`,
    leavesGroup: true,
  },
  {
    name: 'a session of its own',
    script: (saver) => `setsid -w ${saver}; true`,
    leavesGroup: true,
  },
  {
    name: 'a daemon: forked twice, all descriptors closed',
    script: (saver) => `(setsid ${saver} < /dev/null > /dev/null 2>&1 &); sleep 1000`,
    leavesGroup: true,
  },
];

for (const isolation of ['namespace', 'tree', 'group'] as const satisfies readonly Isolation[]) {
  const shapes = SHAPES.filter(({ leavesGroup }) => leavesGroup !== true || isolation !== 'group');

  t.test(
    `${isolation}: the grace period covers every process of the attempt, and ends with the last one`,
    async (t) => {
      const { sh } = launcher(t, isolation);
      await Promise.all(
        shapes.map(async ({ name, script }) => {
          const dir = folder(t);
          const attempt = sh(script(saver(`${dir}/file`), dir));
          await waitUntil(`${name}: it runs`, () => written(`${dir}/file`) === 'up\n');

          const startMs = performance.now();
          attempt.stop('timeout', 60_000);
          t.match(await attempt.done, { state: 'timedOut' }, name);
          t.equal(written(`${dir}/file`), 'up\nsaved\n', name);
          t.ok(performance.now() - startMs < 50_000, `${name}: the grace period was not used up`);
        }),
      );
    },
  );

  t.test(
    `${isolation}: a process that is still writing when the program exits may finish`,
    async (t) => {
      const { sh } = launcher(t, isolation);
      const dir = folder(t);
      t.match(await sh(`seq 300000 > >(sleep 0.2; gzip > ${dir}/dump.gz)`).done, {
        state: 'succeeded',
      });
      t.match(gunzipSync(readFileSync(`${dir}/dump.gz`)).toString(), /\n300000\n$/);

      t.match(await sh('(sleep 0.2; echo last) & echo first').done, {
        state: 'succeeded',
        result: { output: 'first\nlast\n' },
      });
    },
  );

  t.test(
    `${isolation}: a process that outlives the program is asked to stop, and then killed`,
    async (t) => {
      const { sh } = launcher(t, isolation);
      const dir = folder(t);
      const mark = uniqueSleep();
      // This child records each SIGTERM, and goes on. The program exits once the child is up.
      const deaf = `bash -c 'trap "echo asked >> ${dir}/asked" TERM; echo up > ${dir}/up; while :; do sleep ${mark}; done'`;

      const outcome = await sh(
        `${isolation === 'group' ? '' : 'setsid '}${deaf} & until [ -s ${dir}/up ]; do sleep 0.01; done; echo done; exit 3`,
        { childTimeout: 50 },
        { stopTimeout: 300 },
      ).done;

      t.match(
        outcome,
        { state: 'failed', result: { exitCode: 3, output: /^done\n/ } },
        'the outcome is that of the program',
      );
      t.equal(written(`${dir}/asked`), 'asked\n', 'it was signalled once');
      t.same(processes(mark), []);
    },
  );

  t.test(`${isolation}: no program outlives a killed worker`, async (t) => {
    const dir = folder(t);
    const mark = uniqueSleep();
    const TMPDIR = folder(t);
    const setsid = isolation === 'group' ? '' : 'setsid ';
    // The host stands in for a worker, and runs each script as an attempt.
    const host = spawn(
      process.execPath,
      [
        join(import.meta.dirname, 'exec-host.ts'),
        isolation,
        'echo one that ends',
        // A program with a file in its scratch directory.
        `touch $TMPDIR/file; echo > ${dir}/1; exec sleep ${mark}`,
        // A program that ignores SIGTERM.
        `trap '' TERM; echo > ${dir}/2; while :; do ${setsid}sleep ${mark}; done`,
        // A program that records SIGTERM.
        // Its stderr has no reader any more, and bash would report there that sleep was terminated.
        `exec 2> /dev/null; trap 'echo asked > ${dir}/asked; exit' TERM; echo > ${dir}/3; while :; do sleep 0.05; done`,
        // A program that leaves an orphan, and suspends itself.
        `(${setsid}sleep ${mark} > /dev/null 2>&1 &); echo > ${dir}/4; kill -STOP $$`,
      ],
      { stdio: ['ignore', 'pipe', 'inherit'], env: { ...process.env, TMPDIR } },
    );
    t.teardown(() => host.kill('SIGKILL'));

    let printed = '';
    host.stdout.setEncoding('utf8').on('data', (text: string) => {
      printed += text;
    });
    await waitUntil(
      'the first has ended, the others run',
      () =>
        printed === 'ended 0\n' && [1, 2, 3, 4].every((name) => written(`${dir}/${name}`) !== ''),
    );
    await waitUntil('all sleep', () => processes(mark).length >= 3);

    host.kill('SIGKILL');
    await waitUntil(
      'all have ended',
      () => processes(mark).length === 0 && processes(dir).length === 0,
    );
    t.equal(written(`${dir}/asked`), 'asked\n', 'they got the stop signal first');

    // Without a supervisor, that is left to the next worker.
    if (isolation !== 'group')
      await waitUntil(
        'their scratch directories are removed',
        () => readdirSync(TMPDIR).length === 0,
      );
  });
}

const supervisors = (): number[] => processes('quorate-supervisor');

t.test(
  'killing a supervisor kills its programs, and the next attempt gets a new one',
  async (t) => {
    const { sh, executor } = launcher(t, 'namespace');
    await executor.isolation;
    const before = new Set(supervisors());
    const mark = uniqueSleep();
    const attempt = sh(`setsid sleep ${mark} & exec sleep ${mark}`);
    await waitUntil('it runs', () => processes(mark).length >= 2);

    // Find the supervisor that is an ancestor of this program.
    const parentOf = (pid: number): number =>
      Number(/^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
    const program = processes(`sleep ${mark}`).find(
      (pid) => before.has(parentOf(pid)) || supervisors().includes(parentOf(pid)),
    );
    const supervisor = parentOf(program as number);

    process.kill(supervisor, 'SIGKILL');
    t.match(await attempt.done, { state: 'failed', result: { signal: 'SIGKILL' } });
    await waitUntil('nothing is left', () => processes(mark).length === 0);

    t.match(await sh('echo next').done, { state: 'succeeded', result: { output: 'next\n' } });
  },
);

t.test(
  'output that a program writes while it shuts down reaches the end of its pipeline',
  async (t) => {
    const { sh } = launcher(t);
    const dir = folder(t);
    // After SIGTERM, this prints a line, saves for a moment, and prints another line.
    const work = `bash -c 'trap "echo saving; sleep 0.3; echo saved > ${dir}/work; echo bye; exit" TERM; echo > ${dir}/up; sleep 1000 & wait'`;
    // A shell builds a pipeline from left to right, so wait until every part has started.
    const attempt = sh(
      `${work} | (echo > ${dir}/up2; exec tee ${dir}/log) | (echo > ${dir}/up3; exec gzip) > ${dir}/log.gz`,
    );
    await waitUntil('the whole pipe runs', () =>
      ['up', 'up2', 'up3'].every((name) => written(`${dir}/${name}`) !== ''),
    );

    attempt.stop('timeout', 60_000);
    t.match(await attempt.done, { state: 'timedOut' });
    t.equal(written(`${dir}/work`), 'saved\n');
    t.equal(written(`${dir}/log`), 'saving\nbye\n');
    t.equal(gunzipSync(readFileSync(`${dir}/log.gz`)).toString(), 'saving\nbye\n');

    // A part that does not exit at the end of its input is signalled too.
    const loop = sh(
      `echo x | (trap 'echo asked; exit' TERM; echo > ${dir}/loop; sleep 1000 & wait)`,
    );
    await waitUntil('it runs', () => written(`${dir}/loop`) !== '');
    loop.stop('timeout', 20_000);
    t.match(await loop.done, { result: { output: 'asked\n' } });
  },
);

t.test('a process that starts during the grace period also gets the stop signal', async (t) => {
  const { sh } = launcher(t);
  const dir = folder(t);
  // On SIGTERM, the program starts this subshell and exits.
  const late = `(trap 'echo heard; exit' TERM; echo > ${dir}/late; while :; do sleep 0.02; done)`;
  const attempt = sh(`trap "${late} & exit" TERM; echo > ${dir}/up; while :; do sleep 0.02; done`);
  await waitUntil('it runs', () => written(`${dir}/up`) !== '');

  attempt.stop('timeout', 100_000);
  // The shell also prints a line if the signal kills its `sleep`.
  t.match(await attempt.done, { state: 'timedOut', result: { output: /^heard$/m } });
});

t.test('programs suspended by SIGSTOP receive the stop signal', async (t) => {
  const { sh } = launcher(t);
  const dir = folder(t);
  const attempt = sh(
    `trap 'echo heard; exit' TERM; echo > ${dir}/up; kill -STOP $$; while :; do sleep 0.02; done`,
  );
  await waitUntil('it stands still', () => written(`${dir}/up`) !== '');

  attempt.stop('cancelled', 60_000);
  t.match(await attempt.done, { state: 'cancelled', result: { output: /^heard$/m } });
});

t.test('--stop-signal sets the signal that stops programs', async (t) => {
  const { sh } = launcher(t);
  const dir = folder(t);
  for (const [stopSignal, caught] of [
    ['SIGINT', 'INT'],
    ['quit', 'QUIT'],
    ['10', 'USR1'],
    ['SIGRTMIN+3', 'RTMIN+3'],
  ] as const) {
    const attempt = sh(
      `trap 'echo ${caught}; exit' ${caught}; echo > ${dir}/${caught}; while :; do sleep 0.02; done`,
      { stopSignal },
    );
    await waitUntil('it runs', () => written(`${dir}/${caught}`) !== '');

    attempt.stop('cancelled', 60_000);
    t.match(await attempt.done, {
      state: 'cancelled',
      result: { output: containing(`${caught}\n`) },
    });
  }
});

t.test('a script started by npm run gets its grace period', async (t: Test) => {
  const { start } = launcher(t);
  const dir = folder(t);
  writeFileSync(
    `${dir}/package.json`,
    JSON.stringify({ name: 'x', scripts: { train: saver(`${dir}/file`) } }),
  );
  const attempt = start(['npm', 'run', 'train'], { cwd: dir });
  await waitUntil('it runs', () => written(`${dir}/file`) === 'up\n');

  attempt.stop('cancelled', 60_000);
  t.match(await attempt.done, { state: 'cancelled' });
  t.equal(written(`${dir}/file`), 'up\nsaved\n');
});
