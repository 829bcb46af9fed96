/**
 * Runs the commands of the CLI as real processes against one cluster, and checks their output and
 * exit codes. The subtests run in order, and several look at the finished task `with-env`. Exit
 * code 2 means wrong usage, 4 not found, 5 a conflict, and 74 failed output.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  type CliResult,
  cli,
  outwaitRepeats,
  startCli,
  TestCluster,
  temporary,
  waitForExit,
} from '../../support/e2e/cluster.ts';
import { startProxy } from '../../support/e2e/proxy.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** Every write to this file fails with ENOSPC. */
const FULL_DEVICE = '/dev/full';

/**
 * If a search or the check of a backup takes more than a second, the command reports its progress
 * on stderr. That depends on how busy the machine is, so this function removes those lines.
 */
function withoutProgress(result: CliResult): CliResult {
  return { ...result, stderr: result.stderr.replaceAll(/^(found|checking, MiB): .*\n/gm, '') };
}

t.test('the CLI commands', async (t) => {
  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1', 'w2'],
    workerArgs: ['--label', 'zone=a', '--slots', '4', '--cpu', '4', '--memory', '2GiB'],
  });
  const parseJsonLines = (text: string): Record<string, unknown>[] =>
    text
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => JSON.parse(line) as Record<string, unknown>);

  await t.test('schedules: create, show, run, remove', async (t) => {
    const created = await cluster.cli(
      'schedules',
      'add',
      'tick',
      '--every',
      '1s',
      '--overlap',
      'skip',
      '--',
      'echo',
      'tock',
    );
    t.match(created, { code: 0, stdout: /^runs +echo tock$/m });
    t.match(await cluster.cli('schedules', 'add', 'never', '--cron', '0 0 30 2 *', '--', 'true'), {
      code: 2,
      stderr: /schedule\.cron: .*never comes due/,
    });

    const id = await waitFor(
      'a due time',
      async () => (await cluster.client.schedules.get('tick')).lastTaskId,
    );
    t.match(await cluster.client.waitFor(id), {
      state: 'succeeded',
      labels: { schedule: 'tick' },
      result: { output: 'tock\n' },
    });
    t.match(await cluster.cli('schedules'), {
      code: 0,
      stdout: /^ID +WHEN .*\ntick +every 1\.0 s /m,
    });

    t.match(await cluster.cli('schedules', 'delete', 'tick'), { code: 0 });
    t.match(await cluster.cli('schedules', 'tick'), { code: 4, stderr: /scheduleNotFound/ });
  });

  await t.test('run: output, exit code, environment', async (t) => {
    const good = await cluster.cli('run', '--', 'sh', '-c', 'echo out; echo err >&2');
    t.match(good, { code: 0, stdout: 'out\n' });
    t.match(
      good.stderr,
      /submitted\n[\s\S]*^err\n[\s\S]*succeeded after/m,
      'its stderr and its progress messages',
    );

    // The streams stay apart, unless they are merged. The byte \377 is not valid UTF-8.
    const alternating =
      'echo 1; sleep 0.1; echo 2 >&2; sleep 0.1; echo 3; sleep 0.1; printf "\\377" >&2';
    t.match(await cluster.cli('run', '--quiet', '--', 'sh', '-c', alternating), {
      code: 0,
      stdout: '1\n3\n',
      stderr: containing('2\n\ufffd'),
    });
    t.match(
      await cluster.cli(
        'run',
        '--quiet',
        '--merge-output',
        '--',
        'sh',
        '-c',
        'echo 1; echo 2 >&2; echo 3',
      ),
      {
        code: 0,
        stdout: '1\n2\n3\n',
        stderr: '',
      },
    );
    t.match(await cluster.cli('run', '--quiet', '--', 'sh', '-c', 'echo 1 >&2'), {
      code: 0,
      stdout: '',
      stderr: '1\n',
    });

    // The exit code is the program's, or 128 plus the number of its signal.
    t.match(await cluster.cli('run', '--quiet', '--', 'sh', '-c', 'exit 42'), {
      code: 42,
      stderr: '',
    });
    t.equal((await cluster.cli('run', '--', 'sh', '-c', 'kill -KILL $$')).code, 137);

    const env = await cluster.cli(
      'run',
      '--id',
      'with-env',
      '--env',
      'COLOUR=blue',
      '--cwd',
      '/',
      '--',
      'sh',
      '-c',
      'echo $COLOUR $PWD $QUORATE_TASK_ID $QUORATE_ATTEMPT $QUORATE_EPOCH',
    );
    t.match(env.stdout, /^blue \/ with-env 1 [1-9]\d*\n$/);

    t.match(await cluster.cli('run', '--quiet', '--', 'no-such-program'), {
      code: 127,
      stdout: '',
      stderr: /failed: cannot start no-such-program: not found/,
    });
    t.match(await cluster.cli('run', '--quiet', 'ci.yaml'), {
      code: 127,
      stderr: /\nif ci\.yaml is a workflow, write: quorate run --file ci\.yaml\n$/,
    });

    // A handler's value is printed as JSON. `digest` returns the SHA-256 of its text.
    const value = await cluster.cli(
      'run',
      '--quiet',
      '--handler',
      'digest',
      '--input',
      '{"text":"abc"}',
    );
    t.match(value, {
      code: 0,
      stdout: '{"sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"}\n',
    });
    t.match(parseJsonLines((await cluster.cli('run', '--json', '--', 'true')).stdout), [
      { state: 'succeeded', result: { exitCode: 0 } },
    ]);
  });

  await t.test('run: all output is printed, even beyond 64 KiB', async (t) => {
    const result = await cluster.cli(
      'run',
      '--',
      'sh',
      '-c',
      'i=0; while [ $i -lt 20000 ]; do echo line $i; i=$((i+1)); done',
    );
    t.equal(result.code, 0);
    t.equal(
      result.stdout,
      Array.from({ length: 20_000 }, (_, index) => `line ${index}\n`).join(''),
    );
  });

  await t.test('run: a timeout exits with 124', async (t) => {
    const result = await cluster.cli(
      'run',
      '--timeout',
      '200ms',
      '--stop-timeout',
      '100ms',
      '--',
      'sleep',
      '600',
    );
    t.equal(result.code, 124);
    t.match(result.stderr, /timed out after 0\.20 s/);
  });

  await t.test(
    'run: Ctrl-C cancels the task, and exits when the task ends rather than after the grace period',
    async (t) => {
      const call = cluster.startCli(
        'run',
        '--id',
        'interrupted',
        '--stop-timeout',
        '1h',
        '--',
        'sh',
        '-c',
        'exec sleep 600',
        '--cwd',
        '/',
      );
      await waitFor('the task to run', () => /running on/.test(call.stderr()), call.stderr);

      call.process.kill('SIGINT');
      const ended = await waitForExit('run to exit', call);
      t.equal(ended.signal, 'SIGINT', ended.stderr);
      t.match(ended.stderr, /cancelled after/);
      t.match(await cluster.client.getTask('interrupted'), {
        state: 'cancelled',
        cancelRequested: true,
      });
    },
  );

  await t.test('run: Ctrl-C leaves a task that another caller has joined', async (t) => {
    const file = join(temporary(t), 'joined.json');
    const tasks = [{ id: 'only', run: { type: 'handler', name: 'nowhere' } }];
    writeFileSync(file, JSON.stringify({ id: 'joined-flow', tasks }));

    for (const [id, ...args] of [
      ['joined', '--id', 'joined', '--handler', 'nowhere'],
      ['joined-flow', '--file', file],
    ] as const) {
      const startRun = async () => {
        const call = cluster.startCli('run', ...args);
        await waitFor('the submit', () => /submitted/.test(call.stderr()), call.stderr);
        return call;
      };

      for (const call of [await startRun(), await startRun()]) {
        call.process.kill('SIGINT');
        t.match(await waitForExit('run to exit', call), {
          signal: 'SIGINT',
          stderr: /left before/,
        });
        t.equal((await cluster.client.getTask(id)).state, 'pending');
      }
      await cluster.client.cancel(id);
    }
  });

  await t.test('run: a handler that no worker has is named', async (t) => {
    const call = cluster.startCli('run', '--handler', 'ecko');
    await waitFor(
      'the reason',
      () => /pending: no worker has the handler ecko;/.test(call.stderr()),
      call.stderr,
    );
    call.process.kill('SIGINT');
    t.equal((await waitForExit('run to exit', call)).signal, 'SIGINT');
  });

  await t.test(
    'submit --wait: Ctrl-C ends the wait, and reports that the task continues',
    async (t) => {
      const call = cluster.startCli(
        'submit',
        '--wait',
        '--id',
        'awaited',
        '--constraint',
        'zone=nope',
        '--',
        'true',
      );
      await waitFor('it to wait', () => /waiting for awaited/.test(call.stderr()), call.stderr);

      call.process.kill('SIGINT');
      t.match(
        (await waitForExit('submit to exit', call)).stderr,
        /task awaited continues: .*'quorate cancel awaited' stops it\n$/,
      );
      t.match(await cluster.client.getTask('awaited'), { state: 'pending' });
      await cluster.cli('cancel', 'awaited');
    },
  );

  await t.test(
    'run: a second Ctrl-C abandons a task that does not end, and prints its id',
    async (t) => {
      const file = join(temporary(t), 'end');
      const stubborn = `trap '' TERM; until [ -e ${file} ]; do sleep 0.05; done`;
      const call = cluster.startCli(
        'run',
        '--id',
        'stubborn',
        '--stop-timeout',
        '1h',
        '--',
        'sh',
        '-c',
        stubborn,
      );
      await waitFor('the task to run', () => /running on/.test(call.stderr()), call.stderr);

      call.process.kill('SIGINT');
      await waitFor(
        'the cancel',
        async () => (await cluster.client.getTask('stubborn')).cancelRequested,
      );

      await outwaitRepeats();
      call.process.kill('SIGINT');
      const left = await waitForExit('run to exit', call);
      t.match(left, {
        signal: 'SIGINT',
        stderr: /left before task stubborn was finished: 'quorate tasks stubborn' shows it/,
      });

      writeFileSync(file, '');
      t.match(await cluster.client.waitFor('stubborn', { timeout: 90_000 }), {
        state: 'cancelled',
      });
    },
  );

  await t.test('run: a pending task is cancelled without an error message', async (t) => {
    const proxy = await startProxy(
      t,
      cluster.local.addresses[0] as string,
      cluster.local.credentials,
    );
    // The proxy withholds the response to the cancel, so the command sees the task's end first.
    proxy.holdAnswers(/cancel$/);
    const call = startCli(
      t,
      ['run', '--id', 'waiting', '--constraint', 'zone=nope', '--', 'true'],
      { managers: [proxy.address] },
    );
    await waitFor('the task to wait', () => /waiting pending/.test(call.stderr()), call.stderr);

    call.process.kill('SIGINT');
    const ended = await waitForExit('run to exit', call);
    t.match(ended, { signal: 'SIGINT', stderr: /waiting cancelled after/ });
    t.notMatch(ended.stderr, /error/);
  });

  await t.test(
    'run: Ctrl-C during the submit cancels the resulting task; a second Ctrl-C prints its id',
    async (t) => {
      const proxy = await startProxy(
        t,
        cluster.local.addresses[0] as string,
        cluster.local.credentials,
      );
      proxy.hold(/^POST \/v1\/tasks\/batch$/);
      const submitting = (): boolean => proxy.received.includes('POST /v1/tasks/batch');
      const first = startCli(t, ['run', '--', 'sleep', '600'], { managers: [proxy.address] });
      await waitFor('the submit', submitting);

      first.process.kill('SIGINT');
      await waitFor(
        'the signal to be handled',
        () => /cancelling/.test(first.stderr()),
        first.stderr,
      );
      const taskId = /cancelling (\S+)/.exec(first.stderr())?.[1] as string;

      proxy.release();
      t.match(await waitForExit('run to exit', first), {
        signal: 'SIGINT',
        stderr: new RegExp(`${taskId} cancelled after`),
      });
      t.match(await cluster.client.getTask(taskId), { state: 'cancelled' });

      // Another command gets two signals while its submit is unanswered.
      (proxy.received as string[]).length = 0;
      proxy.hold(/^POST \/v1\/tasks\/batch$/);
      const second = startCli(t, ['run', '--', 'true'], { managers: [proxy.address] });
      await waitFor('the submit', submitting);

      second.process.kill('SIGINT');
      await waitFor('the first signal', () => /cancelling/.test(second.stderr()), second.stderr);
      await outwaitRepeats();
      second.process.kill('SIGTERM');
      t.match(await waitForExit('run to exit', second), {
        signal: 'SIGINT',
        stderr: /^left before task [0-9a-f-]{36} was finished/m,
      });
    },
  );

  await t.test('cancel stops a running command', async (t) => {
    await cluster.cli('submit', '--id', 'long', '--', 'sleep', '600');
    await waitFor(
      'the task to run',
      async () => (await cluster.client.getTask('long')).state === 'running',
    );

    t.match(await cluster.cli('cancel', 'long', '--reason', 'no more need'), {
      code: 0,
      stdout: /^long {2}/,
    });
    t.match(await cluster.client.waitFor('long', { timeout: 90_000 }), { state: 'cancelled' });

    t.match(await cluster.cli('cancel', 'nobody'), {
      code: 4,
      stderr: /^error \[taskNotFound\]: .*nobody/,
    });
    t.equal((await cluster.cli('cancel', 'with-env')).code, 5, 'a finished task is a conflict');
    t.match(
      await cluster.cli('cancel', 'nobody', 'with-env'),
      { code: 4, stderr: /taskNotFound[\s\S]*taskFinished/ },
      'all are tried; the first failure determines the exit code',
    );
    t.match(await cluster.cli('cancel', 'with-env', 'nobody'), { code: 5 });
  });

  await t.test(
    'submit: a task, the same task again, and a different task with the same id',
    async (t) => {
      t.match(await cluster.cli('submit', '--id', 'once', '--', 'true'), {
        code: 0,
        stdout: 'once\n',
      });
      t.match(
        parseJsonLines(
          (await cluster.cli('submit', '--json', '--id', 'once', '--', 'true')).stdout,
        ),
        [{ id: 'once', existing: true }],
      );
      t.match(await cluster.cli('submit', '--id', 'once', '--', 'false'), {
        code: 5,
        stderr: /^error \[taskConflict\]: .*once/,
      });

      t.match(await cluster.cli('submit', '--wait', '--', 'true'), {
        code: 0,
        stdout: /succeeded/,
      });
      t.match(await cluster.cli('submit', '--wait', '--', 'false'), { code: 1, stdout: /failed/ });
    },
  );

  await t.test('submit --file: many lines, each with its own answer', async (t) => {
    const file = join(temporary(t), 'tasks.ndjson');
    const good = Array.from({ length: 1200 }, (_, index) =>
      JSON.stringify({
        id: `many-${index}`,
        run: { type: 'handler', name: 'digest', input: { text: `${index}` } },
      }),
    );
    // Lines 601, 603 and 604 are invalid. Line 602 is empty, and is not counted.
    writeFileSync(
      file,
      [
        ...good.slice(0, 600),
        '{"run":',
        '',
        '{"id":"bad","run":{"type":"exec","argv":[]}}',
        '{"id":"odd","run":{"type":"exec","argv":["true"]},"colour":1}',
        ...good.slice(600),
      ].join('\n'),
    );

    const many = await cluster.cli('submit', '--file', file, '--wait');
    t.equal(many.code, 1, 'some lines were refused');
    t.match(many.stderr, /line 601: not JSON/);
    t.match(many.stderr, /line 603: .*bad/);
    t.match(many.stderr, /line 604: .*odd/);
    t.match(
      many.stderr,
      /1,203 lines read, 1,200 tasks submitted, 0 known before, 3 rejected, 1,200 finished, 0 of them without success/,
    );
    t.equal(many.stdout.split('\n').filter((line) => line.endsWith('succeeded')).length, 1200);

    const again = await cli(t, ['submit', '--file', '-'], {
      managers: cluster.local.addresses,
      input: good.join('\n'),
    });
    t.match(again, { code: 0, stderr: /1,200 known before, 0 rejected/ });

    t.match(await cluster.cli('submit', '--file', '/no/such/file'), {
      code: 2,
      stderr: /^error \[usage\]: --file \/no\/such\/file: /m,
    });
  });

  await t.test('tasks: lists, filters, one in full', async (t) => {
    const list = await cluster.cli('tasks', '--limit', '5');
    t.match(list.stdout, /^ID +STATE +NODE +ATTEMPT +EPOCH +AGE +RUN\n/);
    // These are the heading and five tasks. The previous subtest has left 1,200 tasks.
    t.equal(list.stdout.trim().split('\n').length, 6);
    t.match(list.stderr, /the first 5; --limit 0 for all/);
    t.ok(
      parseJsonLines((await cluster.cli('tasks', '--json', '--limit', '0')).stdout).length > 1200,
    );
    t.ok(
      parseJsonLines((await cluster.cli('tasks', '--json', '--state', 'cancelled')).stdout).every(
        ({ state }) => state === 'cancelled',
      ),
    );

    const details = await cluster.cli('tasks', 'with-env');
    t.match(details.stdout, /state +succeeded\n/);
    t.match(details.stdout, /output:\nblue \/ with-env 1/);

    t.match(await cluster.cli('tasks', 'nobody'), { code: 4, stderr: /^error \[taskNotFound\]/ });
    t.match(await cluster.cli('tasks', 'a b'), {
      code: 2,
      stderr: /^error \[usage\]: task "a b": not an id/,
    });
  });

  await t.test('retry: by filter and by id', async (t) => {
    // The tasks fail until this file exists.
    const missing = join(temporary(t), 'missing');
    const ids = ['broken-1', 'broken-2', 'broken-3'];
    for (const id of ids)
      await cluster.cli(
        'submit',
        '--wait',
        '--id',
        id,
        '--label',
        'batch=7',
        '--max-attempts',
        '1',
        '--',
        'test',
        '-e',
        missing,
      );
    t.match(
      await cluster.cli(
        'submit',
        '--id',
        'broken-1',
        '--label',
        'batch=7',
        '--max-attempts',
        '1',
        '--',
        'test',
        '-e',
        missing,
      ),
      {
        code: 5,
        stderr: /taskFinished.*has failed.*quorate retry broken-1/s,
      },
    );

    writeFileSync(missing, '');
    const chosen = ['retry', '--state', 'failed', '--label', 'batch=7', '--since', '1h'];
    t.match(await cluster.cli(...chosen, '--dry-run'), {
      code: 0,
      stdout: /broken-1[\s\S]*broken-2[\s\S]*broken-3/,
      stderr: /3 tasks would be tried again/,
    });
    t.match(await cluster.cli(...chosen), { code: 0, stderr: /3 tasks tried again, 0 rejected/ });
    for (const id of ids) t.match(await cluster.client.waitFor(id), { state: 'succeeded' });

    t.match(await cluster.cli('retry', 'broken-1'), {
      code: 5,
      stderr: /taskFinished.*has succeeded/s,
    });
    t.match(await cluster.cli('retry'), { code: 2, stderr: /no task to be tried again/ });
  });

  await t.test('cancel: by filter', async (t) => {
    for (const id of ['vain-1', 'vain-2'])
      await cluster.cli(
        'submit',
        '--id',
        id,
        '--label',
        'batch=8',
        '--constraint',
        'zone=nope',
        '--',
        'true',
      );
    await cluster.cli('submit', '--id', 'spared', '--constraint', 'zone=nope', '--', 'true');

    const chosen = ['cancel', '--state', 'pending', '--label', 'batch=8', '--reason', 'in vain'];
    t.match(await cluster.cli(...chosen, '--dry-run'), {
      code: 0,
      stdout: /vain-1[\s\S]*vain-2/,
      stderr: /2 tasks would be cancelled/,
    });
    t.match(await cluster.cli(...chosen), { code: 0, stderr: /2 tasks cancelled, 0 rejected/ });

    t.match(await cluster.client.getTask('vain-2'), { state: 'cancelled' });
    t.match(await cluster.client.getTask('spared'), { state: 'pending' });
    t.match(await cluster.cli('cancel', 'spared'), { code: 0 });
  });

  await t.test('pause and resume', async (t) => {
    t.match(await cluster.cli('queues', 'pause', 'digest'), {
      code: 0,
      stdout: /state +paused/,
    });
    await cluster.cli(
      'submit',
      '--id',
      'patient',
      '--handler',
      'digest',
      '--input',
      '{"text":"abc"}',
    );

    t.match(
      (await cluster.cli('explain', 'patient')).stdout,
      /is paused since[\s\S]*quorate queues resume digest/,
    );
    t.match(await cluster.cli('run', '--quiet', '--', 'true'), { code: 0 }, 'others run');
    t.match((await cluster.cli('tasks', 'patient')).stdout, /state +pending/);

    t.match(await cluster.cli('queues', 'resume', 'digest'), {
      code: 0,
      stdout: /state +active/,
    });
    t.match(await cluster.client.waitFor('patient'), { state: 'succeeded' });
  });

  await t.test('nodes: list, drain, undrain, remove', async (t) => {
    t.match(
      (await cluster.cli('nodes')).stdout,
      /^NODE +STATE +TASKS +FAILURES +SLOTS +CORES[\s\S]*w1 +ready +0 +\S+ +0\/4 +0\/4 [\s\S]*zone=a/,
    );

    t.match(await cluster.cli('nodes', 'drain', 'w1'), {
      code: 0,
      stdout: 'w1 gets no new tasks\n',
    });
    t.match(parseJsonLines((await cluster.cli('nodes', '--json', 'w1')).stdout), [
      { id: 'w1', state: 'draining' },
    ]);
    t.match(await cluster.cli('nodes', 'undrain', 'w1'), { code: 0 });
    t.match(parseJsonLines((await cluster.cli('nodes', '--json', 'w1')).stdout), [
      { id: 'w1', state: 'ready' },
    ]);

    t.match(await cluster.cli('nodes', 'drain', 'nobody'), {
      code: 4,
      stderr: /^error \[nodeNotFound\]/,
    });
    t.match(await cluster.cli('nodes', 'drain', 'w1', 'nobody', 'w2'), {
      code: 4,
      stdout: 'w1 gets no new tasks\nw2 gets no new tasks\n',
      stderr: /nobody/,
    });
    t.match(await cluster.cli('nodes', 'undrain', 'w1', 'w2'), { code: 0 });
  });

  await t.test('explain says why a task waits, and what would help', async (t) => {
    await cluster.cli(
      'submit',
      '--id',
      'nowhere',
      '--constraint',
      'zone in b',
      '--cpu',
      '9',
      '--',
      'true',
    );

    const why = await cluster.cli('explain', 'nowhere');
    t.match(why, { code: 0, stdout: /^nowhere {2}pending \(noSuchNode\)\n/ });
    t.match(why.stdout, /What would unblock it\n {2}- /);
    t.match(why.stdout, /w1 +no +.*zone/);
    t.match(parseJsonLines((await cluster.cli('explain', '--json', 'nowhere')).stdout), [
      { id: 'nowhere', state: 'pending', nodes: [{ fits: false }, { fits: false }] },
    ]);
    t.match(await cluster.cli('explain', 'nobody'), { code: 4 });
    await cluster.cli('cancel', 'nowhere');
  });

  await t.test(
    'an unwritable stdout is reported in one line, and the command still takes effect',
    { skip: existsSync(FULL_DEVICE) ? false : `no ${FULL_DEVICE} here` },
    async (t) => {
      const runOnFullDisk = (...args: string[]): Promise<CliResult> =>
        cli(t, args, { managers: cluster.local.addresses, stdout: FULL_DEVICE }).then(
          withoutProgress,
        );
      const oneLine = (words: string): RegExp =>
        new RegExp(
          `^error \\[outputFailed\\]: stdout could not be written \\(ENOSPC[^\n]*${words}[^\n]*\\n$`,
        );

      for (const args of [
        ['tasks', '--limit', '0'],
        ['tasks', '--json'],
        ['nodes'],
        ['status'],
        ['tasks', 'with-env'],
        ['explain', 'with-env'],
        ['--help'],
        ['--version'],
      ])
        t.match(await runOnFullDisk(...args), { code: 74, stderr: oneLine('') }, args.join(' '));

      t.match(await runOnFullDisk('submit', '--id', 'unprinted', '--', 'true'), {
        code: 74,
        stderr: oneLine('task unprinted was submitted'),
      });
      t.match(await cluster.client.waitFor('unprinted'), { state: 'succeeded' });
      t.match(await runOnFullDisk('run', '--quiet', '--', 'sh', '-c', 'echo lost; exit 3'), {
        code: 3,
        stderr: oneLine("'quorate logs .*' shows"),
      });
      t.match(await runOnFullDisk('run', '--quiet', '--', 'echo', 'lost'), { code: 74 });
      t.match(
        await runOnFullDisk('run', '--quiet', '--as-log', '--', 'echo', 'lost'),
        { code: 0, stderr: oneLine('') },
        "a run whose stdout is a log keeps its task's code",
      );
    },
  );

  await t.test('a closed pipe ends only the commands that do nothing but print', async (t) => {
    const runWithClosedPipe = (args: string[], input?: string): Promise<CliResult> => {
      const managers = cluster.local.addresses;
      const call = startCli(t, args, { managers, ...(input && { input }) });
      call.process.stdout?.destroy();
      return call.done.then(withoutProgress);
    };

    t.match(await runWithClosedPipe(['tasks', '--limit', '0']), { code: 0, stderr: '' });
    t.match(await runWithClosedPipe(['--help']), { code: 0, stderr: '' });
    t.match(await runWithClosedPipe(['run', '--quiet', '--', 'sh', '-c', 'echo unheard; exit 3']), {
      code: 3,
      stderr: '',
    });

    const many = Array.from({ length: 3000 }, (_, index) =>
      JSON.stringify({
        id: `unheard-${index}`,
        run: { type: 'handler', name: 'digest', input: { text: '' } },
      }),
    );
    t.match(await runWithClosedPipe(['submit', '--file', '-'], many.join('\n')), {
      code: 0,
      stderr: /3,000 tasks submitted/,
    });
    t.match(await runWithClosedPipe(['submit', '--file', '-'], '{"run":1}'), {
      code: 1,
      stderr: /1 rejected/,
    });
    t.match(
      await runWithClosedPipe(['cancel', 'with-env', 'nobody']),
      { code: 5, stderr: /nobody/ },
      'the second is reported too',
    );
  });

  await t.test('backup, inspect, restore', async (t) => {
    const folder = temporary(t);
    const [file, data] = [join(folder, 'b'), join(folder, 'data')];
    t.match(await cluster.cli('backup', file), {
      code: 0,
      stdout: /finished ones, revision \d+\n$/,
    });
    t.match(await cluster.cli('backup', file), {
      code: 2,
      stderr: /^error \[usage\]: .* exists already.*--force/,
    });
    t.match(await cluster.cli('backup', file, '--force'), { code: 0 });

    const [summary] = parseJsonLines(
      (await cluster.cli('backup', 'inspect', file, '--json')).stdout,
    );
    t.match(summary, { file, createdBy: 'm1', keepsWorkers: true });

    t.match(await cluster.cli('restore', file, '--data-dir', data, '--name', 'm9'), {
      code: 0,
      stdout: /quorate resume/,
    });
    t.match(
      await cluster.cli('restore', file, '--data-dir', data),
      { code: 2, stderr: /belongs to a manager/ },
      'it is not empty any more',
    );

    writeFileSync(file, 'nonsense');
    const damaged = await cluster.cli('restore', file, '--data-dir', join(folder, 'other'));
    t.match(withoutProgress(damaged), { code: 1, stderr: /^error \[backupDamaged\]/ });
    t.notOk(existsSync(join(folder, 'other')), 'nothing was changed');
  });

  await t.test('status: human-readable output', async (t) => {
    await cluster.client.submit({ run: { type: 'handler', name: 'nobodyHasIt' } });
    const status = await cluster.cli('status');
    t.equal(status.code, 0);
    t.match(status.stdout, /leader +m1\n/);

    const alerts = await cluster.client.cluster.getAlerts();
    t.ok(alerts.some(({ code }) => code === 'taskUnschedulable'));
    t.match(status.stdout, /^problem \[taskUnschedulable\]: .* cannot run on any node/m);
    t.match(
      status.stdout,
      /MANAGER +ADDRESS +ROLE +TERM +COMMIT +REVISION +LAG +DISK FREE\nm1 +https:/,
    );
  });
});
