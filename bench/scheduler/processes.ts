/** The latency of an unrelated submit at a real manager, without and with a parked backlog. */
import { waitFor } from '../../test/support/processes.ts';
import { series } from '../../test/support/report.ts';
import { importPackage } from '../support/package.ts';
import { QuorateProcesses } from '../support/quorate.ts';

const NODES = 300;
const PENDING = 10_000;

/** Returns the two medians in milliseconds. Manager, client and workers are those of `root`. */
export async function measureSubmits(root: string): Promise<[empty: number, full: number]> {
  const { QuorateClient, Worker } = await importPackage(root, 'index');
  const cluster = await QuorateProcesses.start({ root, managers: 1 });
  const managers = [...cluster.addresses];
  const client = new QuorateClient({ managers, requestTimeout: '2m' });

  let release = (): void => {};
  const released = new Promise<null>((resolve) => {
    release = () => resolve(null);
  });
  const workers = Array.from(
    { length: NODES },
    (_, i) =>
      new Worker({
        nodeId: `n${i}`,
        managers,
        capacity: { cpuMillis: 8000, memoryMiB: 65_536, slots: 10 },
        devices: { gpu: [`bench-${process.pid}-${i}`] },
        handlers: { train: () => released, mail: async () => null },
        dataDir: null,
      }),
  );

  const submitTraining = (length: number) =>
    client.submitMany(
      Array.from({ length }, (_, i) => ({
        run: { type: 'handler', name: 'train' } as const,
        devices: { gpu: 1 },
        resources: { memoryMiB: 1 + i },
      })),
    );

  const measure = async (): Promise<number> => {
    const samples: number[] = [];
    for (let i = 0; i < 21; i++) {
      const startedAt = performance.now();
      const { id } = await client.submit({ run: { type: 'handler', name: 'mail' } });
      samples.push(performance.now() - startedAt);
      await client.waitFor(id);
    }
    return series(samples).median;
  };

  try {
    await Promise.all(workers.map((worker) => worker.start()));
    await submitTraining(NODES);
    await waitFor(
      'all GPUs to be busy',
      async () => (await client.cluster.get()).tasks.running === NODES || null,
      120_000,
    );
    await measure();
    const empty = await measure();
    await submitTraining(PENDING);
    return [empty, await measure()];
  } finally {
    await client.cluster.pause();
    release();
    await Promise.all(workers.map((worker) => worker.close()));
    await client.close();
    await cluster.stop();
  }
}
