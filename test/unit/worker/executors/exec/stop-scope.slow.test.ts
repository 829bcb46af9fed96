/**
 * Who gets the stop signal of a program, with real servers and wrappers, in each isolation.
 *
 * With the scope `all`, every process gets the signal. With `main`, only the main process gets it,
 * and can let its children finish. The *isolation* is how a worker finds all processes of an
 * attempt: through a PID `namespace`, through the process `tree` below a supervisor, or through a
 * process `group`.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import {
  ISOLATION_MODES,
  type Isolation,
} from '../../../../../src/worker/executors/exec/launcher.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../../../support/linux.ts';
import { findPython } from '../../../../support/python.ts';
import { waitUntil } from '../../../../support/wait.ts';
import { folder, launcher, written } from '../../../../support/worker/programs.ts';

t.setTimeout(0);
const STOP_SCOPE = new URL(
  '../../../../../src/worker/executors/exec/stop-scope.ts',
  import.meta.url,
);
/** So long that a test fails before any process is killed. */
const GRACE_MS = 600_000;

/**
 * Each server runs work.sh as a child, and creates the file `stopping` on SIGTERM. So `result` is
 * written only if the server gets the signal and its child does not.
 */
const FILES = {
  // The work lasts until the server has begun to stop.
  'work.sh': 'touch busy; until [ -e stopping ]; do sleep 0.05; done; echo done > result',
  'server.sh': `trap 'touch stopping; wait $!; echo last; exit' TERM
    sleep 999 & sh work.sh & wait`,
  'package.json': '{ "scripts": { "start": "sh server.sh" } }',
  'cluster.cjs': `const cluster = require('cluster'), fs = require('fs');
    if (cluster.isPrimary) {
      cluster.fork().on('listening', () => fs.writeFileSync('ready', ''));
      process.on('SIGTERM', () => { fs.writeFileSync('stopping', ''); cluster.disconnect(); });
    } else require('http').createServer((_, response) =>
      require('child_process').exec('sh work.sh', () => response.end('answer'))).listen('socket');`,
  // Like a Quorate worker, this program declares that it stops its descendants itself.
  'worker.mjs': `import { spawn } from 'node:child_process';
    import { writeFileSync } from 'node:fs';
    (await import('${STOP_SCOPE}')).claimDescendants();
    process.on('SIGTERM', () => writeFileSync('stopping', ''));
    spawn('sleep', ['999'], { stdio: 'ignore' }).unref();
    spawn('sh', ['work.sh']);`,
  'web.py': `import signal, subprocess
open("ready", "w")
def app(environ, respond):
    usual = signal.signal(signal.SIGTERM, lambda *args: (open("stopping", "w"), usual(*args)))
    subprocess.run(["sh", "work.sh"], check=True)
    respond("200 OK", [])
    return [b"answer"]`,
  'jobs.py': `import subprocess
from celery import Celery, signals
app = Celery(broker="memory://")
@app.task
def work():
    subprocess.run(["sh", "work.sh"], check=True)
signals.worker_ready.connect(lambda **_: work.delay(), weak=False)
signals.worker_shutting_down.connect(lambda **_: open("stopping", "w"), weak=False)`,
};

/**
 * Returns `stopDuringWork`. Returns null, and reports a skip, if the isolation does not work here.
 */
async function open(t: Test, isolation: Isolation | null) {
  const { executor, start } = launcher(t, isolation);
  const problem = await executor.isolation.then(() => null, String);
  if (problem !== null) t.pass('the isolation', { skip: problem });

  /** Stops a program during its work, and waits until all its processes have ended. */
  const stopDuringWork = async (
    argv: string[],
    stopScope: 'all' | 'main',
    { servesHttp = false } = {},
  ) => {
    const cwd = folder(t);
    const pathOf = (name: string): string => join(cwd, name);
    for (const [name, content] of Object.entries(FILES)) writeFileSync(pathOf(name), content);

    const attempt = start(argv, { cwd, stopScope, env: { npm_config_update_notifier: 'false' } });
    if (servesHttp) await waitUntil('it listens', () => existsSync(pathOf('ready')));
    // An HTTP server begins its work only when it gets a request.
    const answer =
      servesHttp &&
      new Promise((resolve) => {
        const options = { socketPath: pathOf('socket'), agent: false };
        get(options, (response) => resolve(text(response))).on('error', resolve);
      });
    await waitUntil('it works', () => existsSync(pathOf('busy')));

    attempt.stop('shutdown', GRACE_MS);
    let state = '';
    void attempt.done.then((outcome) => {
      state = outcome.state;
    });
    await waitUntil(`${argv.join(' ')} has ended`, () => state !== '');
    return {
      state,
      result: written(pathOf('result')),
      log: written(pathOf('log')),
      answer: await answer,
    };
  };

  return problem === null ? stopDuringWork : null;
}

const DONE = { state: 'released', result: 'done\n' };
const ANSWERED = { ...DONE, answer: 'answer' };

for (const isolation of ISOLATION_MODES)
  t.test(
    `${isolation}: a server can finish its work`,
    { ...NEEDS_LINUX, timeout: 0 },
    async (t) => {
      const stop = await open(t, isolation);
      if (stop === null) return;

      t.match(await stop(['sh', 'server.sh'], 'main'), DONE);

      const script = ['sh', '-c', 'trap : TERM; sh work.sh'];
      t.match(await stop(script, 'all'), { result: '' }, 'by default, children get the signal');

      // The trailing `:` keeps a shell from replacing itself with its command.
      t.match(
        await stop(['sh', '-c', 'sh -c "sh server.sh; :"; :'], 'main'),
        DONE,
        'behind shells',
      );

      t.match(
        await stop([process.execPath, 'cluster.cjs'], 'main', { servesHttp: true }),
        ANSWERED,
        'node:cluster',
      );

      t.match(
        await stop([process.execPath, 'worker.mjs'], 'all'),
        DONE,
        'a worker needs no option',
      );

      if (isolation === 'group') return;
      const wrapped = ['sh', '-c', '"$0" worker.mjs; :', process.execPath];
      t.match(await stop(wrapped, 'all'), DONE, 'nor behind a shell');

      const piped = await stop(['sh', '-c', 'sh server.sh | tee log'], 'main');
      t.match(piped, { ...DONE, log: 'last\n' }, 'a pipeline keeps its last output');
    },
  );

t.test('npm and npx pass the stop on', { timeout: 0 }, async (t) => {
  const stop = await open(t, null);
  t.match(await stop?.(['npm', 'start'], 'main'), DONE);
  t.match(await stop?.(['npx', '-c', 'sh server.sh'], 'main'), DONE);
});

for (const [name, args, servesHttp] of [
  ['gunicorn', '--bind unix:socket web:app', true],
  ['celery', '-A jobs worker -c 1 --without-mingle', false],
] as const) {
  const python = findPython(name) ?? '';
  const skip = python === '' && `${name} is not installed`;
  t.test(`${name} finishes its subprocess`, { skip, timeout: 0 }, async (t) => {
    const stop = await open(t, null);
    const argv = [python, '-m', name, ...args.split(' ')];
    t.match(await stop?.(argv, 'main', { servesHttp }), servesHttp ? ANSWERED : DONE);
  });
}
