/**
 * Three managers behind the guide's nginx, of which one is frozen with SIGSTOP. A client waits for
 * tasks that end at even intervals. Prints how long after its handler each result has arrived, and
 * how many requests the waits have sent. Exits with 1 if a wait has failed.
 * `node bench/checks/hung-manager.ts [--hang follower|leader|none] [--waits 144] [--seconds 20]
 * [--python] [--one-by-one] [--tree DIR]`, where DIR is another built checkout, whose client is used.
 */
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import { QuorateClient, Worker } from '../../src/index.ts';
import { withSystemCa } from '../../src/protocol/token.ts';
import { silentLogger } from '../../src/shared/logger.ts';
import { LocalCluster } from '../../test/support/local-cluster.ts';
import { packageRoot } from '../../test/support/package-root.ts';
import { end, freePorts, temporary, waitFor } from '../../test/support/processes.ts';
import { PYTHON } from '../../test/support/python.ts';
import { number, printTable } from '../../test/support/report.ts';
import { startNginx } from '../support/nginx.ts';
import { findCommand, importPackage } from '../support/package.ts';

const { values } = parseArgs({
  options: {
    hang: { type: 'string', default: 'follower' },
    waits: { type: 'string', default: '144' },
    seconds: { type: 'string', default: '20' },
    python: { type: 'boolean', default: false },
    /** Each wait begins when the previous one has ended. */
    'one-by-one': { type: 'boolean', default: false },
    tree: { type: 'string', default: packageRoot() },
  },
});
const waits = Number(values.waits);
const directory = temporary('hung-manager');
const [port = 0, ...upstreams] = await freePorts(4);
const address = `http://127.0.0.1:${port}`;
const ids = Array.from({ length: waits }, (_, index) => `t${index}`);
const atOnce = values['one-by-one'] ? 1 : waits;

/** Both return the delay of each result in milliseconds, or null if its wait has failed. */
async function waitInNode(token: string): Promise<(number | null)[]> {
  const sdk = await importPackage(values.tree, 'client');
  // As behind a proxy that ends TLS, the client must not learn the managers' own addresses.
  const transport = Object.assign(sdk.createHttpTransport({ token }), { usesSystemCas: true });
  const call = transport.call.bind(transport);
  transport.call = (_, ...rest) => call(address, ...rest);
  const client = new sdk.QuorateClient({ managers: ['https://proxy'], transport });
  const delays: (number | null)[] = [];
  const left = ids.values();
  const waitInTurn = async (): Promise<void> => {
    for (const id of left) {
      const task = await client.waitFor(id).catch(() => null);
      delays.push(task && Date.now() - Number(task.result?.value));
    }
  };
  await Promise.all(Array.from({ length: atOnce }, waitInTurn));
  await Promise.all([client.close(), transport.close()]);
  return delays;
}

async function waitInPython(token: string): Promise<(number | null)[]> {
  const script = `import json, time
from concurrent.futures import ThreadPoolExecutor
from quorate.client import QuorateClient, QuorateError
client = QuorateClient()
def wait(id):
    try:
        ended_at = client.wait(id).value
        return time.time() * 1000 - ended_at
    except QuorateError:
        return None
print(json.dumps(list(ThreadPoolExecutor(${atOnce}).map(wait, ${JSON.stringify(ids)}))))`;
  const { stdout } = await promisify(execFile)(PYTHON, ['-Bc', script], {
    cwd: join(values.tree, 'python'),
    env: { ...process.env, QUORATE_MANAGERS: address, QUORATE_TOKEN: token },
  });
  return JSON.parse(stdout);
}

const cluster = await LocalCluster.start({
  managers: 3,
  workers: [],
  directory,
  mainOf: () => findCommand(packageRoot()),
  argsOf: (id) => ['--listen-proxy', `127.0.0.1:${upstreams[id - 1]}`],
});
const nginx = startNginx(directory, port, upstreams, 'access.log');

const admin = new QuorateClient({ managers: cluster.addresses, ...cluster.credentials });
const createToken = async (role: 'submit' | 'worker') =>
  (await admin.tokens.create({ name: `bench-${role}`, role })).token;
const token = withSystemCa(await createToken('submit'));
const worker = new Worker({
  managers: cluster.addresses,
  token: await createToken('worker'),
  dataDir: join(directory, 'worker'),
  logger: silentLogger,
  handlers: { now: () => Date.now() },
});

const leader = await cluster.leader();
const hung = cluster.managers.get({ leader, follower: (leader % 3) + 1 }[values.hang] ?? 0)?.pid;

try {
  await worker.start();
  await waitFor('nginx', () => fetch(`${address}/readyz`).catch(() => null), 10_000);

  const intervalMs = (1000 * Number(values.seconds)) / waits;
  await admin.submitMany(
    ids.map((id, index) => ({
      id,
      run: { type: 'handler', name: 'now' },
      delay: Math.round(2000 + (index + 1) * intervalMs),
    })),
  );

  const startedAt = Date.now();
  const waiting = (values.python ? waitInPython : waitInNode)(token);
  // The manager freezes while the waits are open, and before the first task ends.
  const freeze = setTimeout(() => hung && process.kill(hung, 'SIGSTOP'), 1500);
  const all = await waiting.finally(() => clearTimeout(freeze));
  const seconds = (Date.now() - startedAt) / 1000;

  const delays = all.filter((each) => each !== null).sort((a, b) => a - b);
  const getDelay = (share: number): string =>
    number(delays[Math.floor(share * (delays.length - 1))] ?? Number.NaN);
  const log = readFileSync(join(directory, 'access.log'), 'utf8');
  const requests = log.match(/ \/v1\/(waits|tasks)/g)?.length ?? 0;

  printTable(
    `${waits} waits behind nginx; frozen: ${values.hang}`,
    ['', ''],
    [
      ['failed waits', String(waits - delays.length)],
      ['delay: median, 90%, longest, ms', [0.5, 0.9, 1].map(getDelay).join(' / ')],
      [`requests in ${seconds.toFixed(0)} s`, String(requests)],
    ],
  );
  if (delays.length < waits) process.exitCode = 1;
} finally {
  if (hung) process.kill(hung, 'SIGCONT');
  await Promise.all([admin.close(), worker.close()]);
  await Promise.all([end(nginx), cluster.close()]);
}
