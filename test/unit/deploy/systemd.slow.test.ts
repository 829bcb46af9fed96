/**
 * Verifies the units in deploy/systemd with systemd itself, and the notifications that managers and
 * workers send to it.
 */
import { spawn, spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { mock } from 'node:test';
import { serviceManager } from '../../../src/cli/lib/processes/sd-notify.ts';
import { startCli } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitUntil } from '../../support/wait.ts';

const UNITS = join(packageRoot(), 'deploy/systemd');

/** Returns the reason to skip a test that needs `program`, or null if the program is installed. */
const missing = (program: string): string | null =>
  spawnSync(program, ['--version']).status === 0
    ? null
    : `NOT CHECKED: ${program} is not installed (Debian's package systemd has it)`;

t.test('the units and the user are what systemd expects', async (t) => {
  const skipReason = missing('systemd-analyze');
  if (skipReason !== null) return void t.pass('systemd-analyze verify', { skip: skipReason });

  const units = ['manager', 'worker', 'agent'].map((name) =>
    join(UNITS, `quorate-${name}.service`),
  );
  const { status, stderr } = spawnSync('systemd-analyze', ['verify', '--man=no', ...units], {
    encoding: 'utf8',
  });
  // The command checks all units on the machine, so filter for ours.
  t.strictSame([status, stderr.split('\n').filter((line) => line.includes('quorate'))], [0, []]);

  const root = mkdtempSync(join(tmpdir(), 'quorate-systemd-'));
  t.teardown(() => rmSync(root, { recursive: true, force: true }));
  mkdirSync(join(root, 'etc'));
  const users = spawnSync('systemd-sysusers', [`--root=${root}`, join(UNITS, 'quorate.conf')], {
    encoding: 'utf8',
  });
  t.match(users, { status: 0, stderr: /Creating user 'quorate'/ });
});

t.test('the units that run containers are ordered after the engine', async (t) => {
  for (const name of ['worker', 'agent'])
    t.match(
      readFileSync(join(UNITS, `quorate-${name}.service`), 'utf8'),
      /^After=docker\.service containerd\.service podman\.socket$/m,
    );
});

/**
 * Listens as systemd does: Node has no datagram sockets of this kind, and Perl is on every Debian.
 */
async function listen(t: Test): Promise<{ readonly socket: string; readonly messages: string[] }> {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-notify-'));
  const socket = join(folder, 'socket');
  // The script binds the socket, prints `listens`, and then prints each datagram as a line.
  const script =
    'socket(S, AF_UNIX, SOCK_DGRAM, 0) && bind(S, sockaddr_un($ARGV[0])) or die; $| = 1; print "listens\\n"; while (defined recv(S, $m, 4096, 0)) { print "$m\\n" }';
  const perl = spawn('perl', ['-MSocket', '-e', script, socket], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  t.teardown(() => {
    perl.kill('SIGKILL');
    rmSync(folder, { recursive: true, force: true });
  });

  // BARRIER=1 comes from systemd-notify itself, which waits until its message was read.
  const messages: string[] = [];
  perl.stdout
    .setEncoding('utf8')
    .on('data', (text: string) =>
      messages.push(...text.split('\n').filter((line) => line !== '' && line !== 'BARRIER=1')),
    );
  await waitUntil('a socket', () => messages.shift() === 'listens');
  return { socket, messages };
}

for (const verb of ['manager', 'worker', 'agent'])
  t.test(
    `quorate ${verb} notifies systemd that it has started, is alive, and is stopping`,
    async (t) => {
      const skipReason =
        missing('systemd-notify') ??
        (spawnSync('perl', ['-MSocket', '-e', '1']).status === 0
          ? null
          : 'NOT CHECKED: perl is not installed');
      if (skipReason !== null) return void t.pass(verb, { skip: skipReason });

      const { socket, messages } = await listen(t);
      const port = await freePort();
      const data = mkdtempSync(join(tmpdir(), 'quorate-notify-data-'));
      t.teardown(() => rmSync(data, { recursive: true, force: true }));

      const flags =
        verb !== 'worker'
          ? [
              '--name',
              'm1',
              '--data-dir',
              join(data, 'data'),
              '--initial-cluster',
              `m1=127.0.0.1:${port}`,
              '--listen-peer',
              `127.0.0.1:${await freePort()}`,
            ]
          : [];
      const cli = startCli(t, [verb, ...flags], {
        managers: [`http://127.0.0.1:${port}`],
        env: {
          NOTIFY_SOCKET: socket,
          WATCHDOG_USEC: '600000',
          XDG_CONFIG_HOME: join(socket, '..'),
          QUORATE_ALLOW: 'handlers',
        },
      });
      const untilMessage = (wanted: RegExp) =>
        waitUntil(
          () => `${wanted} in ${JSON.stringify(messages)}`,
          () => messages.some((message) => wanted.test(message)),
        );

      await untilMessage(/^WATCHDOG=1$/);
      t.equal(messages[0], 'READY=1');
      await untilMessage(verb !== 'worker' ? /^STATUS=serves http:/ : /^STATUS=connects to http:/);

      cli.process.kill('SIGTERM');
      await untilMessage(/^STOPPING=1$/);
    },
  );

const skip = missing('systemd-notify') ?? false;
t.test('a long stop extends the time limit of its unit', { skip }, async (t) => {
  const { socket, messages } = await listen(t);

  // Every minute, a stopping process asks for three more minutes.
  mock.timers.enable({ apis: ['setInterval'] });
  serviceManager({ PATH: process.env['PATH'], NOTIFY_SOCKET: socket }).stopping();
  mock.timers.tick(60_000);
  mock.timers.reset();

  await waitUntil('two messages', () => messages.length === 2);
  t.strictSame(messages.sort(), ['EXTEND_TIMEOUT_USEC=180000000', 'STOPPING=1']);
});
