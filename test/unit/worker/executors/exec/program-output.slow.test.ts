/**
 * The output, exit status and start failures of real programs.
 *
 * `start` runs a command as an attempt, and `sh` does so for a Bash script.
 */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../../../support/exact-tap.ts';
import { folder, launcher, written } from '../../../../support/worker/programs.ts';

t.setTimeout(300_000);

t.test(
  'signals are reported by name, and real-time signals as 128 + number, as in shells',
  async (t) => {
    const { sh, start } = launcher(t);
    const namedSignals = [1, 2, 4, 6, 8, 9, 11, 13, 14, 15];
    const realTimeSignals = Array.from({ length: 31 }, (_, index) => 34 + index);

    const outcomes = await Promise.all(
      [...namedSignals, ...realTimeSignals].map(async (signal) => {
        const { state, result } = await start(['sh', '-c', `kill -${signal} $$; sleep 1000`]).done;
        return { signal, state, code: result.exitCode, name: result.signal };
      }),
    );
    for (const { signal, state, code, name } of outcomes) {
      t.equal(state, 'failed', `signal ${signal}`);
      if (signal >= 34) t.equal(code, 128 + signal);
      else t.match({ code, name }, { code: null, name: /^SIG[A-Z]+$/ }, `signal ${signal}`);
    }

    const { result } = await sh('grep -E "Sig(Ign|Blk)" /proc/self/status').done;
    const masks = [...result.output.matchAll(/^Sig(?:Blk|Ign):\t([0-9a-f]{16})$/gm)].map(
      ([, mask]) => BigInt(`0x${mask}`),
    );
    // The C library reserves signals 32 and 33, so they stay as the worker's parent left them.
    const RESERVED_SIGNALS = (1n << 31n) | (1n << 32n);
    t.same(
      masks.map((mask) => mask & ~RESERVED_SIGNALS),
      [0n, 0n],
      'programs start with no signal blocked or ignored',
    );

    t.match(
      await sh('exit 137').done,
      { state: 'failed', result: { exitCode: 137, signal: null } },
      'an exit code is not mistaken for a signal',
    );
  },
);

t.test(
  '/dev/stdout and /dev/stderr can be opened by name without truncating the output',
  async (t) => {
    const { sh, start } = launcher(t);
    // Prints 1 to 5 through different names of the streams, and checks that stdout is a pipe.
    const script =
      'echo 1; echo 2 | tee /dev/stderr > /dev/null; sleep 0.05; echo 3 > /dev/stdout; echo 4 > /proc/self/fd/1; cat /etc/hostname > /dev/null; echo 5 >> /dev/stdout; [ -p /dev/stdout ]';
    for (const mergeOutput of [false, true])
      t.match(await sh(script, { mergeOutput }).done, {
        state: 'succeeded',
        result: { output: '1\n2\n3\n4\n5\n' },
      });

    if (process.getuid?.() === 0) {
      const asNobody = [
        'setpriv',
        '--reuid',
        '65534',
        '--regid',
        '65534',
        '--clear-groups',
        'sh',
        '-c',
        'echo hi > /dev/stdout; echo ho > /dev/stderr',
      ];
      t.match(
        await start(asNobody).done,
        { state: 'succeeded', result: { output: 'hi\nho\n' } },
        'also by another user',
      );
    } else t.pass('also by another user', { skip: 'needs root' });
  },
);

t.test(
  'writes a few milliseconds apart keep their order, and with merged output all writes do',
  async (t) => {
    const { sh } = launcher(t);
    // Far enough apart for a machine that is busy with other tests.
    t.match(
      await sh('for i in 1 3 5 7 9; do echo $i; sleep 0.1; echo $((i+1)) >&2; sleep 0.1; done')
        .done,
      {
        result: { output: '1\n2\n3\n4\n5\n6\n7\n8\n9\n10\n' },
      },
    );

    const expected = Array.from({ length: 2000 }, (_, i) => `${i + 1}\n`).join('');
    const alternating = 'for ((i = 1; i < 2000; i += 2)); do echo $i; echo $((i+1)) >&2; done';
    const { result } = await sh(alternating, { mergeOutput: true }).done;
    t.equal(result.output, expected);
  },
);

t.test(
  'each part of the output keeps its stream, and bytes that are not UTF-8 survive',
  async (t) => {
    const { sh } = launcher(t);

    // `outputSegments` has the lengths of the parts, which alternate between stdout and stderr.
    const outcome = await sh('echo 1; sleep 0.1; echo two >&2; sleep 0.1; echo 3').done;
    t.match(outcome, { result: { output: '1\ntwo\n3\n', outputSegments: [2, 4, 2] } });
    t.match(await sh('echo err >&2').done, { result: { outputSegments: [0, 4] } });
    t.match(
      await sh('echo out').done,
      { result: { outputSegments: [], outputBase64: null } },
      'all of it is stdout',
    );

    const allBytes = Buffer.from(Array.from({ length: 256 }, (_, i) => i));
    const escapes = [...allBytes].map((byte) => `\\${byte.toString(8).padStart(3, '0')}`);
    const { result } = await sh(`printf '${escapes.join('')}'`).done;
    t.same(Buffer.from(result.outputBase64 as string, 'base64'), allBytes);
  },
);

t.test('the last line of output is not lost, however quickly the program exits', async (t) => {
  const { sh } = launcher(t);
  const ends = await Promise.all(
    Array.from(
      { length: 40 },
      (_, i) => sh(`seq ${i * 1000}; echo the last line; echo of both >&2`).done,
    ),
  );

  for (const { result } of ends)
    t.ok(
      result.output.includes('the last line\n') && result.output.includes('of both\n'),
      result.output.slice(-40),
    );
});

t.test(
  "env names may contain dots and dashes, and the worker's other variables are not inherited",
  async (t) => {
    const { start } = launcher(t);
    const { result } = await start(['env', '-0'], {
      env: {
        'spring.profiles-active': 'a=b\nc',
        EMPTY: '',
        UID: '7',
        PATH: process.env['PATH'] as string,
      },
    }).done;

    const names = result.output.split('\0').map((line) => line.split('=')[0]);
    t.ok(
      result.output.includes('spring.profiles-active=a=b\nc\0') &&
        result.output.includes('\0UID=7\0') &&
        result.output.includes('EMPTY=\0'),
    );

    const usual = [
      '',
      'HOME',
      'USER',
      'LOGNAME',
      'SHELL',
      'LANG',
      'LANGUAGE',
      'LC_ALL',
      'LC_CTYPE',
      'TZ',
      'TMPDIR',
    ];
    t.same(names.filter((name) => !usual.includes(name as string)).toSorted(), [
      'EMPTY',
      'PATH',
      'PWD',
      'QUORATE_ATTEMPT',
      'QUORATE_EPOCH',
      'QUORATE_NODE_ID',
      'QUORATE_TASK_ID',
      'QUORATE_VALUE_FILE',
      'UID',
      'spring.profiles-active',
    ]);
  },
);

for (const isolation of ['tree', 'group'] as const)
  t.test(
    `${isolation}: a program that cannot start fails with the reason, and the exit code that a shell would give`,
    async (t) => {
      const { start } = launcher(t, isolation);
      const dir = folder(t);
      const file = (name: string, text: string, mode = 0o755): string => {
        writeFileSync(`${dir}/${name}`, text);
        chmodSync(`${dir}/${name}`, mode);
        return `${dir}/${name}`;
      };
      mkdirSync(`${dir}/directory`);

      // Shells exit with 127 if a command is not found, and with 126 if it cannot be run.
      const cases: [argv: string[], exitCode: number, error: RegExp, cwd?: string][] = [
        [['no-such-program'], 127, /cannot start no-such-program: not found on this node/],
        [["echo 'a b'"], 127, /run sh -c 'echo '\\''a b'\\'''/],
        [['echo hi | wc'], 127, /if it is a line for the shell, run sh -c 'echo hi \| wc'/],
        [[`${dir}/absent`], 127, /absent: not found/],
        [['./absent'], 127, /not found/, dir],
        [
          [file('windows', '#!/bin/bash\r\necho hi\r\n')],
          126,
          /windows is there, but its interpreter "\/bin\/bash\\r" is not found.*Windows line ends/,
        ],
        [['./no-python'], 126, /its interpreter "\/opt\/none\/python" is not found/, dir],
        [[file('text', 'echo hi', 0o644)], 126, /not executable/],
        [[`${dir}/directory`], 126, /is a directory/],
        [[`${dir}/text/below`], 127, /not a directory/],
        [['true'], 126, /working directory .*gone cannot be used \(ENOENT\)/, `${dir}/gone`],
        [['true'], 126, /working directory .*text is not a directory/, `${dir}/text`],
        [['true', ...Array.from({ length: 60 }, () => 'x'.repeat(120_000))], 126, /too long/],
      ];
      file('no-python', '#! /opt/none/python -u\n');

      for (const [argv, exitCode, error, cwd] of cases)
        t.match(
          await start(argv, cwd === undefined ? {} : { cwd }).done,
          { state: 'failed', result: { exitCode, error, output: '' } },
          `${error}`,
        );

      // A script without a #! line.
      t.match(await start([file('no-line', 'echo a shell runs this')]).done, {
        state: 'succeeded',
        result: { output: 'a shell runs this\n' },
      });
      t.match(await start(['sh', '-c', 'exit 127']).done, {
        result: { exitCode: 127, error: 'exited with code 127' },
      });
    },
  );

t.test('programs have the soft limit on open files that the worker was started with', async (t) => {
  const dir = folder(t);
  const worker = [
    process.execPath,
    join(import.meta.dirname, 'exec-host.ts'),
    'tree',
    `ulimit -S -n > ${dir}/soft; ulimit -H -n > ${dir}/hard`,
  ];
  /**
   * Starts a stand-in for a worker, which is "$@" in `script`. Returns the soft and the hard limit
   * that its program sees.
   */
  const limits = async (script: string): Promise<[string, string]> => {
    const host = spawn('bash', ['-c', script, 'bash', ...worker], {
      stdio: ['ignore', 'pipe', 'inherit'],
      detached: true,
    });
    t.teardown(() => process.kill(-(host.pid as number), 'SIGKILL'));
    await once(host.stdout, 'data');
    return [written(`${dir}/soft`), written(`${dir}/hard`)];
  };

  const [soft, hard] = await limits('ulimit -S -n 200; "$@"; exit');
  t.equal(soft, '200\n');
  t.not(hard, '200\n', 'and may raise it');

  t.same(
    await limits(`ulimit -S -n 200; bash -c 'ulimit -n 300; exec "$@"' bash "$@"; exit`),
    ['300\n', '300\n'],
    'a script that sets both limits and then starts the worker',
  );
});
