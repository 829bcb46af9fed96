/** A manager that may open few files survives more connections than it has files. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { connect } from 'node:net';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { CLI } from '../../support/command.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const MAX_FILES = 512;

t.test('idle connections leave files for the database', NEEDS_LINUX, async (t) => {
  const directory = temporary(t);
  const port = await freePort(new Set(), null);
  const peerPort = await freePort(new Set([port]), null);
  execFileSync(process.execPath, [CLI, 'init', '--data-dir', directory], { stdio: 'ignore' });
  const manager = spawn('sh', [
    ...['-c', `ulimit -n ${MAX_FILES} && exec "$@"`, 'sh', process.execPath, CLI, 'manager'],
    ...['--data-dir', directory, '--listen', `127.0.0.1:${port}`],
    ...['--listen-peer', `127.0.0.1:${peerPort}`],
  ]);
  const exited = once(manager, 'close');
  t.teardown(async () => {
    manager.kill('SIGKILL');
    await exited;
  });
  let log = '';
  manager.stderr.on('data', (text) => {
    log += text;
  });
  const untilLogged = (text: string) =>
    waitFor(
      text,
      () => log.includes(text),
      () => log,
    );
  await untilLogged('the manager serves');

  const sockets = Array.from({ length: MAX_FILES + 100 }, () =>
    connect(port, '127.0.0.1').on('error', () => {}),
  );
  await untilLogged(
    'because 128 connections are open. To allow more, raise the limit of open files',
  );
  t.ok(readdirSync(`/proc/${manager.pid}/fd`).length < MAX_FILES / 2);

  for (const socket of sockets) socket.destroy();
  await waitFor('the manager to be ready', async () => {
    const response = await fetch(`http://127.0.0.1:${port}/readyz`).catch(() => null);
    return response?.ok;
  });
});
