/**
 * A week of faults: examples/bookshop goes from empty machines through all its troubles, while
 * visitors place four orders a second. Faults where two features meet show here. This file installs
 * the shop once, and runs a week for each of SEEDS, as in `SEEDS=3` or `SEEDS=1..10`.
 * `TROUBLES='newsletter,reboot'` chooses the troubles, `READERS=2000` shortens the newsletter, and
 * `KEEP_LOGS=1` keeps the logs.
 *
 * A seed fixes the order of the troubles, their overlaps and their victims, but not the timing. A
 * week that fails leaves its logs in `.out`. It needs root, the npm registry, Docker, PostgreSQL,
 * Traefik, Pebble, BusyBox, and a `TEST_PYTHON` with Django 6, gunicorn and psycopg.
 *
 * The limit on a recovery is in real time, so the week needs about one core. Four orders a second
 * would miss a short gap. So during a deploy that overlaps nothing, visitors also view the first
 * page 25 times a second.
 *
 * The machines are namespaces that share `/srv`. A reboot kills their processes, but keeps the
 * cache of their disks. A loop restarts managers and workers in place of systemd. They all use the
 * host's control groups. Traefik's image is a stand-in with the same program, and the Python
 * packages other than ours come from `TEST_PYTHON`.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { Machines } from '../../e2e/deploy/machines.ts';
import { CANNOT_RUN } from '../../runner/checks/part.ts';
import { install } from '../../support/bookshop/install.ts';
import { NO_HTTPS } from '../../support/e2e/https.ts';
import { enterMountNamespace } from '../../support/e2e/mounts.ts';
import { needsPackages } from '../../support/python.ts';
import { getSeeds } from '../../support/simulated/seeds.ts';

/** In this week, both deploys overlap nothing. */
const DEFAULT_SEED = '7';

/** Each process and link of the week ends with the first process of these namespaces. */
function runWeek(seed: number): boolean {
  const namespaceArgs = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc'];
  // In the session of its caller, the mail server would share its processor time with other tests.
  const prepare = 'ip link set lo up && mount -t tmpfs tmpfs /run && setsid --wait "$@"';
  const week = [process.execPath, join(import.meta.dirname, 'week.ts'), String(seed)];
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
