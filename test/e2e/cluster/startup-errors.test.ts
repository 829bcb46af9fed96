/**
 * A manager or worker that cannot start exits with its code, and one that is still starting obeys
 * SIGTERM.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  type CliCall,
  type CliResult,
  cli,
  startCli,
  temporary,
} from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const directory = temporary(t);
const [data, token] = [join(directory, 'data'), join(directory, 'token')];
await cli(t, ['init', '--data-dir', data, '--out', token]);
const [api, peer] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
/** No machine has this address, which is reserved for documentation. */
const UNAVAILABLE = '192.0.2.1:7201';
/** Valid arguments. A case repeats a flag to override it. */
const manager = [
  'manager',
  '--tls',
  '--name',
  'm1',
  '--data-dir',
  data,
  '--listen',
  api,
  '--listen-peer',
  peer,
  '--max-reserve-bytes',
  '0',
];
const worker = [
  'worker',
  '--managers',
  `https://${api}`,
  '--token-file',
  token,
  '--allow',
  'handlers',
];
/** With this variable of systemd, a child process sends notices. It must not delay the exit. */
const env = { NOTIFY_SOCKET: join(directory, 'notify') };

/** The flags for a module of handlers that keeps the event loop alive, as a database pool does. */
function handlers(name: string, code: string): string[] {
  const file = join(directory, `${name}.mjs`);
  writeFileSync(file, `setInterval(() => {}, 1000); ${code}`);
  return ['--handlers', file];
}

async function getExit({ process, done, stderr }: CliCall): Promise<CliResult> {
  await waitFor('the process to exit', () => process.exitCode ?? process.signalCode, stderr);
  return done;
}

const FAILURES: readonly (readonly [name: string, args: string[], code: number, error: string])[] =
  [
    [
      'a manager without its peer address',
      [...manager, '--listen-peer', UNAVAILABLE],
      1,
      'addressUnavailable',
    ],
    [
      'a manager without its API address',
      [...manager, '--listen', UNAVAILABLE],
      1,
      'addressUnavailable',
    ],
    ['a manager with a bad flag', [...manager, '--lease', '1ms'], 2, 'invalidConfig'],
    [
      'a manager whose directory is a file',
      [...manager, '--data-dir', token],
      1,
      'storageOpenFailed',
    ],
    [
      'a worker without its metrics address',
      [...worker, '--listen-metrics', UNAVAILABLE],
      1,
      'addressUnavailable',
    ],
    ['a worker whose directory is a file', [...worker, '--data-dir', token], 2, 'invalidConfig'],
    [
      'a worker whose handlers throw',
      [...worker, ...handlers('throws', 'throw new Error("no database");')],
      2,
      'invalidHandlers',
    ],
  ];
for (const [name, args, code, error] of FAILURES)
  await t.test(`${name} exits with ${error}`, async (t) => {
    t.match(await getExit(startCli(t, args, { env })), {
      code,
      stderr: containing(`error [${error}]`),
    });
  });

const WAITS: readonly (readonly [name: string, args: string[], output: string])[] = [
  [
    'a manager that finds no cluster',
    [
      ...manager,
      '--data-dir',
      join(directory, 'blank'),
      '--token-file',
      token,
      '--initial-cluster',
      `m1=${api},m2=127.0.0.1:1,m3=127.0.0.1:2`,
    ],
    'is looking for one',
  ],
  ['a worker that finds no manager', worker, 'connects to'],
  [
    'a worker whose handlers never load',
    [...worker, ...handlers('hangs', 'console.log("loading"); await new Promise(() => {});')],
    'loading',
  ],
];
for (const [name, args, output] of WAITS)
  await t.test(`${name} obeys SIGTERM`, async (t) => {
    const call = startCli(t, args, { env });
    await waitFor(output, () => call.stdout().includes(output), call.stderr);
    call.process.kill('SIGTERM');
    t.equal((await getExit(call)).code, 0, call.stderr());
  });
