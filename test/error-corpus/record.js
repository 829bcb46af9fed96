/**
 * Records the failures of app/SET.js on a real cluster in SET.ndjson: see README.md. Each cause
 * fails twice in each of two releases, whose folders and line numbers differ.
 */
import { randomUUID } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { LocalCluster } from '../../dist/test/support/local-cluster.js';
import { startServers } from './app/servers.js';

const here = import.meta.dirname;
const set = process.argv[2];
const CUSTOMERS = ['acme', 'globex', 'Ann Lee', 'north-wind'];
const isForPostgres = ([name]) => /^PG(?:HOST|PORT|USER|DATABASE)$/.test(name);
const RELEASES = ['20261201', '20261208'];

/** `{ a: { b: f }, c: g }` becomes `[['a b', f], ['c', g]]`. */
const flatten = (causes) =>
  Object.entries(causes).flatMap(([name, value]) =>
    typeof value === 'function'
      ? [[name, value]]
      : Object.entries(value).map(([detail, run]) => [`${name} ${detail}`, run]),
  );

/** One handler runs all causes, so that its name does not tell them apart. */
function deploy(release, index) {
  const folder = join(directory, 'releases', release);
  mkdirSync(folder, { recursive: true });
  symlinkSync(join(here, 'node_modules'), join(folder, 'node_modules'));
  const source = readFileSync(join(here, 'app', `${set}.js`), 'utf8');
  writeFileSync(join(folder, 'jobs.mjs'), '\n'.repeat(7 * index) + source);
  writeFileSync(
    join(folder, 'main.mjs'),
    `import { handlers } from './jobs.mjs';
const causes = (${flatten})(handlers);
export default { job: (input, context) => causes[input.cause][1](input, context) };`,
  );
  return cluster.startWorker(`worker-${index + 1}`, [
    ...['--handlers', join(folder, 'main.mjs'), '--label', `release=${release}`, '--slots', '1'],
  ]).ready;
}

async function fail(cause, toRun) {
  const lines = [];
  for (const [n, customer] of CUSTOMERS.entries()) {
    const email = `${customer.toLowerCase().replace(' ', '.')}@example.${n % 2 ? 'com' : 'org'}`;
    const { id } = await cluster.client.submit({
      run: toRun({ n, customer, email, orderId: randomUUID() }),
      maxAttempts: 1,
      timeout: cause === 'timeout' ? 100 + n : 60_000,
      constraints: [{ label: 'release', operator: 'in', values: [RELEASES[n % 2]] }],
    });
    const task = await cluster.client.waitFor(id);
    if (task.state !== 'failed') throw new Error(`${cause} has ${task.state}`);
    const { run, labels, group, nodeId, result, finishedAt } = task;
    const attempts = task.attempts.map(({ outcome, reason, finishedAt }) => ({
      outcome,
      finishedAt,
      reason: outcome === 'failed' ? null : reason,
      errors: [],
    }));
    const kept = { id, run, labels, group, nodeId, result, attempts, finishedAt };
    lines.push(JSON.stringify({ cause, task: kept }));
  }
  return lines;
}

/** Replaces the paths of this machine. The lengths of the output's segments must stay right. */
function neutralize(line) {
  const replace = (text) =>
    text
      .replaceAll(directory, '/srv/app')
      .replaceAll(here, '/srv/app')
      .replaceAll(join(here, '../..'), '/srv/app/node_modules/quorate')
      .replace(/\/[\w./-]*(?=\/lib\/python\d|\/bin\/(?:node|python))/g, '/usr');
  const { cause, task } = JSON.parse(line);
  let rest = Buffer.from(task.result.output);
  task.result.outputSegments = task.result.outputSegments.map((length) => {
    const segment = rest.subarray(0, length).toString();
    rest = rest.subarray(length);
    return Buffer.byteLength(replace(segment));
  });
  return `${replace(JSON.stringify({ cause, task }))}\n`;
}

const servers = await startServers();
const directory = mkdtempSync(join(tmpdir(), 'corpus-'));
const { env } = servers;
const programEnv = { ...env, ...Object.fromEntries(Object.entries(process.env).filter(isForPostgres)) };
const cluster = await LocalCluster.start({ managers: 1, workers: [], directory, env });
try {
  await Promise.all(RELEASES.map(deploy));
  const { handlers, programs } = await import(`./app/${set}.js`);
  const lines = [];
  for (const [cause, [name]] of flatten(handlers).entries())
    lines.push(
      ...(await fail(name, (input) => ({ type: 'handler', name: 'job', input: { ...input, cause } }))),
    );
  for (const [name, toArgv] of flatten(programs))
    lines.push(...(await fail(name, (input) => ({ type: 'exec', argv: toArgv(input), env: programEnv }))));
  writeFileSync(join(here, `${set}.ndjson`), lines.map(neutralize).join(''));
} finally {
  await cluster.close();
  servers.close();
  rmSync(directory, { recursive: true });
}
