/** What the tests of examples/shop share. They run with a network and mounts of their own. */

import { execFileSync, spawnSync } from 'node:child_process';
import { copyFileSync, cpSync, existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { type TestCluster, temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';

const POSTGRES = '/usr/lib/postgresql/15/bin';
export const EXAMPLE = join(packageRoot(), 'examples/shop');
/** The test mounts a file system over it, which must not hide the package. */
export const ROOT = packageRoot().startsWith('/srv/') ? '/mnt' : '/srv';
const PASSWORD = 'correct-horse';
const TRAEFIK = spawnSync('sh', ['-c', 'command -v traefik'], { encoding: 'utf8' }).stdout.trim();
export const SHOP_PATH = `${ROOT}/bin:${POSTGRES}:/usr/bin:/bin`;

export const MISSING_PROGRAM =
  (!existsSync(POSTGRES) && "NOT CHECKED: Debian's package postgresql-15 is not installed") ||
  (TRAEFIK === '' && "NOT CHECKED: conda-forge's package traefik is not installed");

const lacksNamespaces = spawnSync('unshare', ['--net', '--mount', 'true']).status !== 0;
/** Why this machine cannot run the shop as programs, or false if it can. */
export const CANNOT_RUN_PROGRAMS =
  MISSING_PROGRAM || (lacksNamespaces && 'NOT CHECKED: namespaces need root on Linux');

/** All processes of a server inherit its lock, so a second server cannot get it while one is left. */
const WATCHED_POSTGRES = `#!/bin/sh
exec 9>> starts
if flock -n 9; then echo alone; else echo BESIDE ANOTHER; fi >> starts
if [ -e slow ]; then sleep 6; fi
exec ${POSTGRES}/postgres "$@"
`;

/** Installs the shop in a private ROOT. Unlike the originals, every user can reach these files. */
export function install(build = packageRoot()): void {
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'mode=755', 'tmpfs', ROOT]);
  const [bin, library] = [`${ROOT}/bin`, `${ROOT}/shop/node_modules/quorate-cluster`];
  cpSync(EXAMPLE, `${ROOT}/shop`, { recursive: true });
  for (const path of [bin, library]) mkdirSync(path, { recursive: true });
  execFileSync('mount', ['--bind', '-o', 'ro', build, library]);
  for (const [name, source] of Object.entries({ node: process.execPath, traefik: TRAEFIK })) {
    writeFileSync(join(bin, name), '');
    execFileSync('mount', ['--bind', '-o', 'ro', source, join(bin, name)]);
  }
  writeFileSync(join(bin, 'postgres'), WATCHED_POSTGRES, { mode: 0o755 });
}

export async function writeSecrets(t: Test, cluster: TestCluster): Promise<string> {
  const [secrets, prometheus] = [temporary(t), temporary(t)];
  t.match(await cluster.cli('prometheus', prometheus), { code: 0 });
  copyFileSync(join(prometheus, 'quorate-token'), join(secrets, 'SHOP_METRICS_TOKEN'));
  copyFileSync(join(prometheus, 'quorate.pem'), join(secrets, 'SHOP_CA'));
  copyFileSync(cluster.local.tokenFile('worker'), join(secrets, 'SHOP_WORKER_TOKEN'));
  const { stdout } = await cluster.cli('tokens', 'create', 'shop', '--role', 'submit');
  writeFileSync(join(secrets, 'SHOP_SUBMIT_TOKEN'), stdout);
  writeFileSync(join(secrets, 'SHOP_DB_PASSWORD'), PASSWORD);
  return secrets;
}

/** Places orders until the test ends. */
export function startCustomers(t: Test, host: string, { timeoutMs = 5000 } = {}) {
  const acknowledged: string[] = [];
  const failures: { readonly number: number; readonly answer: string }[] = [];
  let [count, isRunning, lastAnswer] = [0, true, 'none'];

  const place = async (number: number): Promise<boolean> => {
    const id = `order-${number}`;
    const request = { method: 'PUT', signal: AbortSignal.timeout(timeoutMs) };
    lastAnswer = await fetch(`http://${host}/orders/${id}`, request).then(
      async (response) => `${response.status} ${await response.text()}`.trim(),
      (error: Error) => error.message,
    );
    const isStored = lastAnswer === '201';
    if (isStored) acknowledged.push(id);
    else failures.push({ number, answer: lastAnswer });
    return isStored;
  };

  const customers = [1, 2].map(async () => {
    for (; isRunning; await sleep(systemClock, 500)) await place(++count);
  });
  const stop = async (): Promise<void> => {
    isRunning = false;
    await Promise.all(customers);
  };
  t.teardown(stop);

  const untilServed = async (event: string): Promise<void> => {
    const goal = acknowledged.length + 3;
    await waitFor(
      `orders ${event}`,
      () => acknowledged.length >= goal,
      () => `the last answer was ${lastAnswer}`,
    );
    t.comment(`${process.uptime().toFixed()} s, ${acknowledged.length} of ${count}: ${event}`);
  };

  const requireNoFailure = async (event: string, cause: () => Promise<void>): Promise<void> => {
    const before = count;
    await cause();
    await untilServed(`after ${event}`);
    t.strictSame(
      failures.filter(({ number }) => number > before),
      [],
      `no request fails in ${event}`,
    );
  };

  return { acknowledged, stop, untilServed, requireNoFailure };
}

/** Runs a statement in the shop's database, and returns the rows. */
export const queryDatabase = (host: string, sql: string): string[] =>
  execFileSync(
    `${POSTGRES}/psql`,
    [`postgres://shop:${PASSWORD}@${host}/postgres`, '-qAtXc', sql],
    { encoding: 'utf8', timeout: 60_000, stdio: 'pipe' },
  ).match(/.+/g) ?? [];
