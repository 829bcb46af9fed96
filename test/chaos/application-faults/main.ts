/**
 * Installs examples/bookshop once, and runs a week for each of SEEDS, as in `SEEDS=3` or
 * `SEEDS=1..10`. See README.md.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { Machines } from '../../e2e/deploy/machines.js';
import { CANNOT_RUN } from '../../runner/checks/part.js';
import { install } from '../../support/bookshop/install.js';
import { NO_HTTPS } from '../../support/e2e/https.js';
import { enterMountNamespace } from '../../support/e2e/mounts.js';
import { needsPackages } from '../../support/python.js';
import { getSeeds } from '../../support/simulated/seeds.js';

/** In this week, both deploys overlap nothing. */
const DEFAULT_SEED = '7';

/** Each process and link of the week ends with the first process of these namespaces. */
function runWeek(seed: number): boolean {
  const namespaceArgs = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc'];
  // In the session of its caller, the mail server would share its processor time with other tests.
  const prepare = 'ip link set lo up && mount -t tmpfs tmpfs /run && setsid --wait "$@"';
  const week = [process.execPath, join(import.meta.dirname, 'week.js'), String(seed)];
  const args = [...namespaceArgs, 'sh', '-c', prepare, 'sh', ...week];
  return spawnSync('unshare', args, { stdio: 'inherit' }).status === 0;
}

const missing =
  Machines.missing() ||
  (!existsSync('/usr/lib/postgresql') && 'postgresql is not installed') ||
  NO_HTTPS ||
  needsPackages('django.tasks', 'gunicorn', 'pip', 'psycopg').skip;
if (missing) {
  console.error(missing);
  process.exit(CANNOT_RUN);
}

const seeds = getSeeds(process.env['SEEDS'] || DEFAULT_SEED);
enterMountNamespace(import.meta.filename);
await install();
console.log(`installed in ${process.uptime().toFixed()} s`);

for (const seed of seeds)
  if (!runWeek(seed)) {
    const settings = ['OUTAGE_SECONDS', 'READERS', 'TROUBLES']
      .filter((name) => process.env[name])
      .map((name) => ` ${name}='${process.env[name]}'`);
    console.log(
      `To run this week again: make check ONLY=week-of-troubles MEMBER=random-troubles SEEDS=${seed}${settings.join('')}`,
    );
    process.exitCode = 1;
  }
