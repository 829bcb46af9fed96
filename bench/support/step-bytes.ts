/** The bytes that one manager writes for handlers with steps. */
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import type { HandlerContext } from '../../src/index.ts';
import type { Load } from '../../test/support/step-loads.ts';
import { importPackage } from './package.ts';
import { QuorateProcesses } from './quorate.ts';

export interface Written {
  /** What reached the disk. Each sync costs at least one page. */
  readonly disk: number;
  /** What the manager passed to write(2), for files and sockets together. */
  readonly calls: number;
}

/** A manager writes its state at the latest after this time. */
const STATE_WRITE_MS = 1500;

/** Text that Snappy cannot compress. */
const createText = (bytes: number): string => randomBytes(0.75 * bytes).toString('base64');

/** `root` is the folder of the build whose manager, worker and client are used. */
export async function measureStepBytes(
  root: string,
  sleepMs: number,
): Promise<Record<Load, Written>> {
  const sdk = await importPackage(root, 'index');
  const cluster = await QuorateProcesses.start({ root, managers: 1 });

  const results = {} as Record<Load, Written>;
  async function readCounters(): Promise<Written> {
    await pause(STATE_WRITE_MS);
    const text = readFileSync(`/proc/${cluster.pid(1)}/io`, 'utf8');
    const read = (name: string) => Number(new RegExp(`^${name}: (\\d+)`, 'm').exec(text)?.[1]);
    return { disk: read('write_bytes'), calls: read('wchar') };
  }

  async function measure(load: Load, work: () => Promise<unknown>): Promise<void> {
    const before = await readCounters();
    await work();
    const { disk, calls } = await readCounters();
    results[load] = { disk: disk - before.disk, calls: calls - before.calls };
  }

  const handlers = {
    async rounds(bytes: number, { step, sleep }: HandlerContext) {
      for (let round = 0; round < 300; round++) {
        await step(`step ${round}`, () => createText(bytes));
        await sleep(`sleep ${round}`, sleepMs);
      }
    },
    async chain(_: null, { step }: HandlerContext) {
      const run = async (from: number, to: number): Promise<void> => {
        for (let n = from; n <= to; n++) await step(`step ${n}`, () => createText(1024));
      };
      await measure('early', () => run(1, 100));
      await run(101, 800);
      await measure('late', () => run(801, 900));
    },
    async neighbour(isLarge: boolean, { setCheckpoint, sleep }: HandlerContext) {
      if (isLarge) return setCheckpoint('data', createText(512_000)).then(() => sleep('end', '1d'));
      await pause(2 * STATE_WRITE_MS);
      await measure('beside', async () => {
        for (let n = 10; n < 20; n++) await setCheckpoint('cursor', n).then(() => pause(1000));
      });
    },
  };

  const managers = cluster.addresses;
  const worker = new sdk.Worker({
    nodeId: 'bench',
    managers,
    handlers,
    exec: false,
    dataDir: null,
  });
  const client = new sdk.QuorateClient({ managers });

  try {
    await worker.start();
    await client.run('chain', null);
    await measure('smallRounds', () => client.run('rounds', 8));
    await measure('rounds', () => client.run('rounds', 1024));
    await client.submitMany(
      Array.from({ length: 31 }, (_, n) => ({
        id: `neighbour-${n}`,
        run: { type: 'handler', name: 'neighbour', input: n < 30 } as const,
      })),
    );
    await client.waitFor('neighbour-30');
    return results;
  } finally {
    await worker.close();
    await client.close();
    await cluster.stop();
  }
}
