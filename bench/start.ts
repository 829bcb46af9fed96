/**
 * How long a start takes, beside the build in `--base`: an embedded agent up to its first result,
 * and the CPU time of `quorate status` over that of `node -e 0`. Each is measured with the code
 * cache, and without it, as at the first start after an installation. The sides alternate.
 * `node dist/bench/start.js --base CLONE [--rounds 9] [--node 24]`
 */
import { execFileSync } from 'node:child_process';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { startAgent } from '../src/agent/index.js';
import { fetchNode } from '../test/support/fetch-node.js';
import { packageRoot } from '../test/support/package-root.js';
import { remove, temporary } from '../test/support/processes.js';
import { printTable, ratios, series, spread, writeResult } from '../test/support/report.js';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '9' },
    base: { type: 'string' },
    node: { type: 'string' },
  },
});
const rounds = Number(values.rounds);
if (values.base === undefined) throw new Error('give --base, or run make bench NAME=start');
const bin =
  values.node === undefined ? resolve(process.execPath, '..') : fetchNode(Number(values.node));
if (bin === null) throw new Error(`npm could not fetch Node.js ${values.node}`);
const node = join(bin, 'node');
// Nothing is inherited, because a variable such as NODE_EXTRA_CA_CERTS slows down every start.
const SIDES = [
  { build: packageRoot(), env: {} },
  { build: packageRoot(), env: { NODE_DISABLE_COMPILE_CACHE: '1' } },
  { build: resolve(values.base), env: {} },
];
const APPLICATION = `
  const { startAgent } = await import(process.argv[1] + '/dist/lib/agent.js');
  const agent = await startAgent({ dataDir: process.argv[2], handlers: { one: () => 1 } });
  await agent.client.run('one', null);
  console.log(performance.now());
  await agent.close();`;

function measureAgentMs(build: string, env: NodeJS.ProcessEnv, dataDir: string): number {
  const args = ['--input-type=module', '-e', APPLICATION, build, dataDir];
  return Number(execFileSync(node, args, { env, encoding: 'utf8' }));
}

function measureCpuMs(env: NodeJS.ProcessEnv, ...args: string[]): number {
  const script = 'TIMEFORMAT="%U %S"; { time "$@" >/dev/null; } 2>&1';
  const times = execFileSync('/bin/bash', ['--norc', '-c', script, 'time', node, ...args], { env });
  const [user = 0, system = 0] = times.toString().split(' ').map(Number);
  return 1000 * (user + system);
}

const directory = temporary('start');
const agent = await startAgent({ dataDir: join(directory, 'asked') });
const perSide = (): number[][] => SIDES.map(() => []);
const [created, restarted, status, empty] = [perSide(), perSide(), perSide(), [] as number[]];
try {
  // Round 0 fills the caches.
  for (let round = 0; round <= rounds; round++) {
    const keep = (samples: number[] | undefined, value: number) => round && samples?.push(value);
    keep(empty, measureCpuMs({}, '-e', '0'));
    for (const [side, { build, env }] of SIDES.entries()) {
      const dataDir = join(directory, `${round}-${side}`);
      keep(created[side], measureAgentMs(build, env, dataDir));
      keep(restarted[side], measureAgentMs(build, env, dataDir));
      const command = [join(build, 'dist/bin/quorate.js'), 'status', '--managers'];
      keep(status[side], measureCpuMs(env, ...command, join(directory, 'asked')));
    }
  }
} finally {
  await agent.close();
  remove(directory);
}

const compare = (figure: string, [own = [], uncached = [], base = []]: number[][]) => ({
  figure,
  quorate: series(own),
  overBase: ratios(own, base),
  uncachedOverBase: ratios(uncached, base),
});
const overEmpty = status.map((cpuMs) => cpuMs.map((ms, round) => ms / (empty[round] as number)));
const rows = [
  compare('first result in a new directory, ms', created),
  compare('first result after a restart, ms', restarted),
  compare('CPU of `quorate status` over `node -e 0`', overEmpty),
];
const release = values.node ?? process.versions.node.split('.')[0];
printTable(
  `Starts on Node.js ${release}, median (lowest .. highest) of ${rounds} interleaved rounds`,
  ['', 'Quorate', 'over base', 'without the cache, over base'],
  rows.map(({ figure, ...row }) => [figure, ...Object.values(row).map(spread)]),
);
writeResult(`start-node${release}`, { rounds, rows });
