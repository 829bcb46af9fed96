/** One PostgreSQL from Debian's package on loopback, with synchronous commits and no replica. */
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { treeCpuMs } from './cpu-time.ts';
import { end, freePorts, remove, start, temporary, waitFor } from './processes.ts';

const ROOT = '/usr/lib/postgresql';

/** The folder with the programs of the newest PostgreSQL, if one is installed. */
export const findPostgres = (): string | undefined =>
  (existsSync(ROOT) ? readdirSync(ROOT) : [])
    .map((version) => join(ROOT, version, 'bin'))
    .findLast((folder) => existsSync(join(folder, 'postgres')));

/** Resolves with null if it is not installed. */
export async function startPostgres(): Promise<{
  readonly port: number;
  /** The CPU time of all its processes so far. */
  cpuMs(): number;
  stop(): Promise<void>;
} | null> {
  const bin = findPostgres();
  if (bin === undefined) return null;

  const cwd = temporary('postgres');
  // PostgreSQL does not run as root.
  const isRoot = process.getuid?.() === 0;
  const user = isRoot ? ['--reuid=postgres', '--regid=postgres', '--clear-groups'] : [];
  if (isRoot) execFileSync('chown', ['postgres', cwd]);
  execFileSync(
    'setpriv',
    [
      ...user,
      join(bin, 'initdb'),
      '-D.',
      '-Upostgres',
      '-Atrust',
      '--no-sync',
      '--locale=C',
      '-EUTF8',
    ],
    { cwd },
  );

  const [port] = (await freePorts(1)) as [number];
  const settings = [
    '--listen_addresses=127.0.0.1',
    '--unix_socket_directories=',
    '--shared_buffers=512MB',
    '--jit=off',
  ];
  const started = start(
    'setpriv',
    [...user, join(bin, 'postgres'), '-D.', `-p${port}`, ...settings],
    { cwd },
  );
  await waitFor(
    'PostgreSQL',
    async () => started.said().includes('ready to accept connections') || null,
    60_000,
    started.said,
  );

  return {
    port,
    cpuMs: () => treeCpuMs(started.child.pid as number),
    async stop() {
      await end(started, 'SIGINT');
      remove(cwd);
    },
  };
}
