/**
 * The CLI without a test cluster: wrong usage, `quorate dev`, and managers and workers whose
 * directory or log cannot be written.
 */
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import {
  type CliResult,
  cli,
  isAlive,
  outwaitRepeats,
  startCli,
  temporary,
  waitForExit,
} from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** Every write to this file fails with ENOSPC. */
const FULL_DEVICE = '/dev/full';

t.test('the command refuses an old Node.js', async (t) => {
  const pretend = join(temporary(t), 'old.cjs');
  writeFileSync(pretend, "Object.defineProperty(process.versions, 'node', { value: '24.21.0' });");
  const env = { NODE_OPTIONS: `--require ${pretend}` };

  t.match(await cli(t, ['--version'], { env }), {
    code: 1,
    stderr: /needs Node\.js 26 or newer, but this is Node\.js 24\.21\.0/,
  });
});

t.test('wrong usage and an unreachable cluster', async (t) => {
  const unreachable = ['http://127.0.0.1:9'];
  const usage: [string[], RegExp][] = [
    [['frobnicate'], /^error \[usage\]: unknown command 'frobnicate'/],
    [['submit'], /^error \[usage\]: nothing to run/],
    [['run'], /^error \[usage\]: nothing to run: quorate run /],
    [['managers', 'remov', 'm1'], /^error \[usage\]: .* has no command 'remov', but .*remove/],
    [['tokens', 'creat', 'x'], /^error \[usage\]: .* has no command 'creat', but .*create/],
    [['nodes', 'drian', 'n1'], /^error \[usage\]: .* has no command 'drian', but .*drain/],
    [['get', 'nodes'], /: unknown command 'get' \(Did you mean quorate nodes\?\)\n$/],
    [['drain', 'nodes', 'n1'], /: unknown command 'drain' \(Did you mean quorate nodes\?\)\n$/],
    [['workflows', 'logs', 'w'], /: unknown command 'logs' \(Did you mean quorate logs\?\)\n$/],
    [['nodes', 'n1', 'n2'], /^error \[usage\]: too many arguments/],
    [['nodes', 'Did you mean', 'n2'], /^error \[usage\]: too many arguments/],
    [
      ['schedules', 'remove', 'nightly'],
      /^error \[usage\]: unknown command 'remove' \(Did you mean delete\?\)\n$/,
    ],
    [['notify', 'test', 'ops'], /: unknown command 'notify' \(Did you mean channels\?\)\n$/],
    [['submit', '--timeout', '5', '--', 'true'], /^error \[usage\]: --timeout 5: not a duration/],
    [['submit', '--bogus', '--', 'true'], /^error \[usage\]: unknown option '--bogus'/],
    [['tasks', '--state', 'lost'], /^error \[usage\]: .*--state/],
    [['status', '--managers', 'nonsense'], /^error \[usage\]: --managers nonsense/],
    [['manager'], /^error \[invalidConfig\]: --data-dir is missing/],
    [['worker', '--node', 'a b'], /^error \[usage\]: --node "a b"/],
    [
      ['worker', '--handlers', '/no/such/file.js'],
      /^error \[invalidHandlers\]: --handlers \/no\/such\/file\.js/,
    ],
    [
      ['worker', '--managers', 'http://192.0.2.1:7101'],
      /^error \[invalidConfig\]: --managers http:\/\/192\.0\.2\.1:7101: this address is not on loopback.*--insecure/,
    ],
    [
      ['worker', '--managers', 'http://192.0.2.1:7101', '--insecure', '--slots', '-1'],
      /^error \[usage\]: --slots/,
    ],
    [['dev', '--managers', '2'], /^error \[usage\]: .*--managers/],
  ];

  // Wrong usage exits with 2.
  for (const [args, message] of usage) {
    const result = await cli(t, args, { managers: unreachable });
    t.equal(result.code, 2, args.join(' '));
    t.match(result.stderr, message, args.join(' '));
    t.equal(result.stdout, '', 'nothing on stdout');
  }

  // An unreachable cluster exits with 3.
  for (const args of [
    ['tasks', '--limit', '0'],
    ['nodes'],
    ['submit', '--', 'true'],
    ['cancel', 'x'],
    ['explain', 'x'],
    ['status'],
  ]) {
    // The flag must come before `--`, where the task's own command begins.
    const endOfFlags = args.includes('--') ? args.indexOf('--') : args.length;
    const withTimeout = args.toSpliced(endOfFlags, 0, '--request-timeout', '1s');
    const result = await cli(t, withTimeout, { managers: unreachable });
    t.equal(result.code, 3, `${args.join(' ')}: ${result.stderr}`);
    t.match(result.stderr, /^error \[noLeader\]: [^\n]*http:\/\/127\.0\.0\.1:9[^\n]*\n/);
  }

  const lost = await cli(t, ['run', '--request-timeout', '1s', '--', 'true'], {
    managers: unreachable,
  });
  t.equal(lost.code, 69, 'run has a code of its own for it');
  t.match(lost.stderr, /\ntask \S+ was not submitted\n$/, 'nothing was sent');

  for (const args of [['--help'], ['help', 'submit'], ['submit', '--help'], ['--version']])
    t.equal((await cli(t, args)).code, 0, args.join(' '));
});

t.test('dev: a whole cluster with one command, and nothing left after Ctrl-C', async (t) => {
  const data = temporary(t);
  const secrets = temporary(t);
  writeFileSync(join(secrets, 'PASSWORD'), 'a-password');
  const dev = startCli(t, [
    ...['dev', '--json', '--port', '31000'],
    ...['--data-dir', join(data, 'dev'), '--secrets', secrets],
  ]);
  const events = (): Record<string, unknown>[] =>
    dev
      .stdout()
      .split('\n')
      .filter((line) => line.startsWith('{'))
      .map((line) => JSON.parse(line) as Record<string, unknown>);
  const ready = await waitFor(
    'dev to be ready',
    () => events().find(({ event }) => event === 'ready'),
    () => dev.stdout() + dev.stderr(),
  );

  const managers = ready['managers'] as string[];
  t.equal(managers.length, 3);
  const pids = events().flatMap(({ pid }) => (typeof pid === 'number' ? [pid] : []));
  t.equal(pids.length, 5, 'three managers and two workers');

  // The cluster runs programs, with secrets too, and has sample handlers.
  const check = ['sh', '-c', 'test "$PASSWORD" = a-password'];
  t.match(await cli(t, ['run', '--secret', 'PASSWORD', '--', ...check], { managers }), { code: 0 });
  t.match(await cli(t, ['run', '--quiet', '--', 'echo', 'hello'], { managers }), {
    code: 0,
    stdout: 'hello\n',
  });
  t.match(await cli(t, ['run', '--quiet', '--handler', 'echo', '--input', '[1,2]'], { managers }), {
    code: 0,
    stdout: '[1,2]\n',
  });
  t.match(
    await cli(
      t,
      [
        'submit',
        '--wait',
        '--handler',
        'flaky',
        '--max-attempts',
        '3',
        '--backoff',
        '0',
        '--input',
        '{"times":2}',
      ],
      { managers },
    ),
    { code: 0 },
  );

  // It survives the death of a manager.
  const victim = events().find(({ event, manager }) => event === 'managerReady' && manager === 2);
  process.kill(victim?.['pid'] as number, 'SIGKILL');
  await waitFor(
    'dev to report the death',
    () => events().find(({ event, name }) => event === 'processDied' && name === 'manager 2'),
    dev.stdout,
  );
  t.match(await cli(t, ['run', '--quiet', '--', 'echo', 'still here'], { managers }), {
    code: 0,
    stdout: 'still here\n',
  });

  dev.process.kill('SIGINT');
  const ended = await dev.done;
  t.equal(ended.code, 0, ended.stdout + ended.stderr);
  t.match(events().at(-1), { event: 'ended', clean: true });
  t.strictSame(pids.filter(isAlive), [], 'no process is left');
});

t.test('dev: its directory is removed even if its output pipe has closed', async (t) => {
  const TMPDIR = join(temporary(t), 'a place');
  mkdirSync(TMPDIR);
  const dev = startCli(t, ['dev', '--managers', '1', '--workers', '0', '--port', '31300'], {
    env: { TMPDIR },
  });
  await waitFor('it to serve', () => /ready: /.test(dev.stdout()), dev.stderr);

  process.kill(Number(/pid (\d+)/.exec(dev.stdout())?.[1]), 'SIGKILL');
  await waitFor(
    'dev to print the restart command',
    () => /start it again with: .*\n/.test(dev.stdout()),
    dev.stdout,
  );
  t.match(
    dev.stdout(),
    /start it again with: quorate manager .* --data-dir '[^']*a place[^']*' --listen-peer/,
    'quoted for a shell',
  );

  t.equal(readdirSync(TMPDIR).length, 1);
  dev.process.stdout?.destroy();
  dev.process.kill('SIGINT');
  t.match(await waitForExit('dev to end', dev), { code: 0, stderr: '' });
  t.strictSame(readdirSync(TMPDIR), []);
});

t.test('dev: its directory is removed after a second signal too', async (t) => {
  const TMPDIR = temporary(t);
  const dev = startCli(t, ['dev', '--managers', '1', '--workers', '0', '--port', '31300'], {
    env: { TMPDIR },
  });
  await waitFor('it to serve', () => /ready: /.test(dev.stdout()), dev.stderr);

  // A frozen manager neither ends before the second signal, nor writes to the directory.
  const pid = Number(/pid (\d+)/.exec(dev.stdout())?.[1]);
  process.kill(pid, 'SIGSTOP');
  t.teardown(() => void process.kill(pid, 'SIGKILL'));

  dev.process.kill('SIGTERM');
  await waitFor('it to stop', () => /stopping/.test(dev.stdout()), dev.stdout);
  await outwaitRepeats();
  dev.process.kill('SIGINT');
  t.equal((await waitForExit('dev to end', dev)).code, 130);
  t.strictSame(readdirSync(TMPDIR), []);
});

t.test('dev: an error goes to stderr and names its file', async (t) => {
  const wrong = await cli(t, [
    'dev',
    '--managers',
    '1',
    '--workers',
    '1',
    '--port',
    '31400',
    '--handlers',
    '/no/such.mjs',
  ]);
  t.match(wrong, {
    code: 1,
    stderr:
      /^error \[devFailed\]: worker node-1 ended before it was ready: [^\n]*\/no\/such\.mjs[^\n]*\n$/,
  });
  t.notMatch(wrong.stdout, /devFailed/);

  // dev.json, in which the command keeps its settings, is damaged in several ways.
  const data = temporary(t);
  const dev = (path = data): Promise<CliResult> =>
    waitForExit('dev to end', startCli(t, ['dev', '--data-dir', path]));
  for (const text of ['', '{managers', '[]', '{"managers":2}']) {
    writeFileSync(join(data, 'dev.json'), text);
    t.match(
      await dev(),
      {
        code: 2,
        stdout: '',
        stderr: new RegExp(
          `^error \\[invalidConfig\\]: --data-dir ${data}: ${data}/dev\\.json .*\\n$`,
        ),
      },
      text,
    );
  }

  t.match(
    await dev(join(data, 'dev.json')),
    { code: 1, stdout: '', stderr: /^error \[storageOpenFailed\]: [^\n]*dev\.json[^\n]*\n$/ },
    'a file',
  );
});

t.test(
  'a directory that cannot be created causes an error, not a hang',
  { skip: existsSync('/proc/self') ? false : 'no /proc here' },
  async (t) => {
    // For these paths mkdir fails with ENOENT although the parent exists.
    for (const args of [
      ['manager', '--name', 'm1', '--initial-cluster', 'm1=127.0.0.1:31451'],
      ['dev', '--port', '31460'],
    ]) {
      const started = startCli(t, [...args, '--data-dir', '/proc/quorate/data']);
      t.match(await waitForExit('it to give up', started), {
        code: 1,
        stdout: '',
        stderr: /error \[storageOpenFailed\]: The data directory \/proc\/quorate\/data cannot/,
      });
    }
  },
);

t.test(
  'a manager and a worker keep running when their log cannot be written',
  { skip: existsSync(FULL_DEVICE) ? false : `no ${FULL_DEVICE} here` },
  async (t) => {
    const taken = new Set<number>();
    const [api, peer] = [await freePort(taken, null), await freePort(taken, null)];
    const address = `http://127.0.0.1:${api}`;
    const noisy = ['--log-level', 'debug'];
    const data = join(temporary(t), 'data');

    const manager = startCli(
      t,
      [
        'manager',
        '--name',
        'm1',
        '--data-dir',
        data,
        '--initial-cluster',
        `m1=127.0.0.1:${api}`,
        '--listen-peer',
        `127.0.0.1:${peer}`,
        ...noisy,
      ],
      {
        stderr: FULL_DEVICE,
      },
    );
    await waitFor('the manager', () => /serves/.test(manager.stdout()));

    const worker = startCli(t, ['worker', '--node', 'n1', ...noisy], {
      managers: [address],
      stderr: FULL_DEVICE,
    });
    await waitFor('the worker', () => /registered/.test(worker.stdout()));

    t.match(await cli(t, ['run', '--quiet', '--', 'echo', 'hello'], { managers: [address] }), {
      code: 0,
      stdout: 'hello\n',
    });

    for (const call of [worker, manager]) {
      call.process.kill('SIGTERM');
      t.match(await waitForExit('it to stop', call), { code: 0, signal: null });
    }
  },
);

t.test('nothing outlives a parent that is killed', async (t) => {
  const dev = startCli(t, [
    'dev',
    '--json',
    '--managers',
    '1',
    '--workers',
    '1',
    '--port',
    '31500',
    '--data-dir',
    join(temporary(t), 'dev'),
  ]);
  const pids = (): number[] =>
    dev
      .stdout()
      .split('\n')
      .filter((line) => line.startsWith('{'))
      .flatMap((line) => {
        const { pid } = JSON.parse(line) as { pid?: unknown };
        return typeof pid === 'number' ? [pid] : [];
      });
  await waitFor(
    'both processes',
    () => pids().length === 2,
    () => dev.stdout() + dev.stderr(),
  );

  dev.process.kill('SIGKILL');
  await waitFor(
    'both processes to end by themselves',
    () => pids().every((pid) => !isAlive(pid)),
    () => `alive: ${pids().filter(isAlive).join(', ')}`,
  );
  t.pass('both ended');
});
