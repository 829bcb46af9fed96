/**
 * Sends random requests and peer frames to a real manager, which must not crash, respond with 500
 * or leak memory. The seed determines the bytes.
 * Usage: node test/chaos/hostile.ts REQUESTS_AND_FRAMES [SEED]
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Child } from '../../src/cli/lib/processes/children.ts';
import { encodeFrameHeader, FRAME_TYPES, PREAMBLE } from '../../src/manager/peers/frames.ts';
import { getNewestVersion, VERSIONS } from '../../src/model/versions.ts';
import { LocalCluster } from '../support/local-cluster.ts';
import { seededRandom } from '../support/seeded-random.ts';
import {
  corrupted,
  createRandomSource,
  hostileRequest,
  IDS,
  type RandomSource,
} from './hostile-requests.ts';

export interface HostileReport {
  /** Answers by status. */
  readonly answers: { readonly [status: string]: number };
  /** Behaviour that is wrong for any input. */
  readonly faults: readonly string[];
  readonly grownMiB: number;
}

const VISITORS = 16;
/** A client disconnects after this much silence. */
const QUIET_MS = 100;
/** A patient or half-closed client waits longer, so that a slow manager's responses are seen too. */
const PATIENT_MS = 2000;
const POLL_MS = 200;
const HEAP_SAMPLES = 10;
/** Allows for the connections of the test and the cluster itself. */
const MAX_CONNECTIONS_LEFT = 8;
/** A manager detects a vanished client after 90 s of silence. */
const LEAVING_MS = 120_000;
/** Over 100,000 connections, this detects a leak of a few hundred bytes each. */
export const MAX_GROWTH_MIB = 32;
/** Collects garbage on SIGUSR2, so that uncollected garbage does not count as growth. */
const COLLECTS = `import v8 from 'node:v8'; import vm from 'node:vm'; v8.setFlagsFromString('--expose-gc'); const gc = vm.runInNewContext('gc'); process.on('SIGUSR2', () => gc());`;

export async function runHostile(
  count: number,
  seed: number,
  log: (line: string) => void,
): Promise<HostileReport> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-hostile-'));
  const faults: string[] = [];
  const onLog = (_name: string, line: string): void => {
    // A line that is not JSON is the stack trace of a crash.
    if (line.includes('"level":"error"') || !line.startsWith('{')) faults.push(line.slice(0, 2000));
  };
  const cluster = await LocalCluster.start({
    managers: 1,
    plainText: 'the malformed bytes must reach the parsers behind TLS and the token check',
    workers: [],
    directory,
    onLog,
    env: { NODE_OPTIONS: `--import data:text/javascript,${encodeURIComponent(COLLECTS)}` },
  });
  cluster.restartOnExit = true;

  try {
    const [{ apiPort, peerPort, address }] = cluster.places as [(typeof cluster.places)[0]];
    const { clusterId, serverId, name } = (await (
      await fetch(`${address}/v1/manager`)
    ).json()) as PeerIdentity;

    const responses: Record<string, number> = {};
    const request = async (dice: RandomSource, manner?: Manner): Promise<void> => {
      const sent = Array.from({ length: 1 + dice.below(3) }, () =>
        hostileRequest(dice, `127.0.0.1:${apiPort}`),
      );
      const text = (await visit(dice, apiPort, Buffer.concat(sent), manner)).toString('latin1');
      for (const [, status = ''] of text.matchAll(/HTTP\/1\.1 (\d{3}) /g))
        responses[status] = (responses[status] ?? 0) + 1;
      if (/HTTP\/1\.1 50[^3] /.test(text))
        faults.push(`${sent.join('\n---\n').slice(0, 2000)}\n=> ${text.slice(0, 2000)}`);
    };

    const sendFrames = async (dice: RandomSource): Promise<void> =>
      void (await visit(dice, peerPort, hostileFrames(dice, { clusterId, serverId, name })));

    const round = async (
      what: string,
      share: number,
      act: (dice: RandomSource) => Promise<void>,
      roundSeed = seed,
    ): Promise<void> => {
      const visitsEach = Math.ceil((count * share) / VISITORS);
      await Promise.all(
        Array.from({ length: VISITORS }, async (_, visitor) => {
          const dice = createRandomSource(
            seededRandom(roundSeed * 1000 + visitor + (act === sendFrames ? 500 : 0)),
          );
          for (let at = 0; at < visitsEach; at += 1) await act(dice);
        }),
      );
      if (faults.length > 0) throw new Error(faults.slice(0, 30).join('\n'));
      cluster.assertNobodyDied();
      log(`${what}: ${visitsEach * VISITORS} visits`);
    };

    // With existing tasks and nodes, random requests also meet conflicts.
    for (const id of IDS) {
      await cluster.client.submit({ id, run: { type: 'handler', name: 'noop' } });
      const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 1 };
      const response = await fetch(`${address}/v1/nodes`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ id, capacity, incarnation: 'first', held: [] }),
      });
      const text = await response.text();
      if (!response.ok) throw new Error(`node ${id} was not registered: ${text}`);
    }

    // Warm up first, so that compiled code and caches do not count as growth.
    await round('requests, to warm up', 0.2, request);
    await round('frames, to warm up', 0.2, sendFrames);

    const { pid } = cluster.managers.get(1) as Child;
    const before = await heapMiB(address, pid);
    await round('requests', 1, request);
    await round('frames', 1, sendFrames);
    const grownMiB = (await heapMiB(address, pid)) - before;

    // Conflicts are rare, and on a busy machine the usual visitors leave before the commit.
    const requestPatiently = (dice: RandomSource) => request(dice, 'patient');
    for (let more = 1; more <= 3 && responses['409'] === undefined; more += 1)
      await round('requests, to meet a conflict', 1, requestPatiently, seed + more);

    const untilMs = performance.now() + LEAVING_MS;
    let left = await gauge(address, 'quorate_http_connections');
    while (left > MAX_CONNECTIONS_LEFT && performance.now() < untilMs) {
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      left = await gauge(address, 'quorate_http_connections');
    }
    if (left > MAX_CONNECTIONS_LEFT)
      faults.push(`${left} connections are still open after all clients have left`);

    await cluster.client.submit({ id: 'still-there', run: { type: 'handler', name: 'noop' } });
    return { answers: responses, faults, grownMiB };
  } finally {
    for (const { name, exit } of await cluster.close())
      faults.push(`${name} did not exit cleanly: ${JSON.stringify(exit)}`);
    rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  }
}

interface PeerIdentity {
  readonly clusterId: string;
  readonly serverId: number;
  readonly name: string;
}

async function gauge(address: string, name: string): Promise<number> {
  const text = await (await fetch(`${address}/metrics`)).text();
  return Number(new RegExp(`^${name} (\\S+)$`, 'm').exec(text)?.[1]);
}

/**
 * The heap size after garbage collection. Takes the minimum of several samples, because sampling
 * creates garbage.
 */
async function heapMiB(address: string, pid: number): Promise<number> {
  let least = Number.POSITIVE_INFINITY;
  for (let look = 0; look < HEAP_SAMPLES; look += 1) {
    process.kill(pid, 'SIGUSR2');
    least = Math.min(least, (await gauge(address, 'nodejs_heap_size_used_bytes')) / 2 ** 20);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
  return least;
}

/**
 * When a visitor disconnects: after a half-close, after a short silence, at once, or when the first
 * response has come.
 */
type Manner = 'half' | 'wait' | 'abrupt' | 'patient';

/** Sends the bytes in one or two pieces, and returns what has come back. */
function visit(dice: RandomSource, port: number, bytes: Buffer, given?: Manner): Promise<Buffer> {
  const cut = dice.chance(0.2) ? dice.below(bytes.length) : bytes.length;
  const manner = given ?? dice.one(['half', 'half', 'wait', 'abrupt'] as const);

  return new Promise((resolve) => {
    const received: Buffer[] = [];
    const socket: Socket = connect({ port, host: '127.0.0.1', allowHalfOpen: true });
    const leave = (): void => void socket.destroy();
    socket.setTimeout(manner === 'half' || manner === 'patient' ? PATIENT_MS : QUIET_MS, leave);
    socket.on('data', (data: Buffer) => received.push(data));
    if (manner === 'patient') socket.once('data', leave);
    socket.on('error', leave);
    socket.on('end', leave);
    socket.on('close', () => resolve(Buffer.concat(received)));
    socket.once('connect', () => {
      socket.write(bytes.subarray(0, cut));
      setImmediate(() => {
        if (cut < bytes.length) socket.write(bytes.subarray(cut));
        if (manner === 'half') socket.end();
        else if (manner === 'abrupt') socket.resetAndDestroy();
      });
    });
  });
}

function hostileFrames(dice: RandomSource, { clusterId, serverId, name }: PeerIdentity): Buffer {
  const noise = (): Buffer =>
    Buffer.from(Array.from({ length: dice.below(200) }, () => dice.below(256)));
  const hello = {
    clusterId,
    serverId: serverId + dice.below(3),
    name,
    start: { number: dice.below(5), nonce: 'w' },
    addresses: { peer: '127.0.0.1:1', api: 'http://127.0.0.1:2' },
    book: { index: 0, text: '' },
    purpose: dice.one(['messages', 'snapshot']),
    to: serverId,
    maxVersion: getNewestVersion(VERSIONS),
  };
  const greeting = Buffer.from(
    JSON.stringify(dice.chance(0.5) ? hello : corrupted(dice, hello)) ?? '',
  );

  const frames = Array.from({ length: dice.below(4) }, () => frame(dice.one(FRAME_TYPES), noise()));
  const all = Buffer.concat([
    ...(dice.chance(0.9) ? [PREAMBLE] : [noise()]),
    ...(dice.chance(0.7) ? [frame('hello', greeting)] : []),
    ...frames,
    noise(),
  ]);
  if (all.length > 0 && dice.chance(0.2)) all[dice.below(all.length)] = dice.below(256);
  return all;
}

const frame = (type: (typeof FRAME_TYPES)[number], payload: Uint8Array): Buffer =>
  Buffer.concat([encodeFrameHeader(type, [payload]), payload]);

if (process.argv[1] === import.meta.filename) {
  const seed = Number(process.argv[3] ?? process.env['SEEDS'] ?? Date.now() % 1_000_000);
  process.stdout.write(`seed ${seed}\n`);
  const {
    answers: responses,
    faults,
    grownMiB,
  } = await runHostile(Number(process.argv[2] ?? 10_000), seed, (line) =>
    process.stdout.write(`${line}\n`),
  );
  process.stdout.write(
    `answers ${JSON.stringify(responses)}; the heap grew by ${grownMiB.toFixed(1)} MiB\n${faults.slice(0, 20).join('\n')}\n`,
  );
  process.exitCode = faults.length > 0 || grownMiB > MAX_GROWTH_MIB ? 1 : 0;
}
