/** What `quorate verify` costs one manager with a large state: time, memory, and delayed writes. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freePort } from '../src/cli/lib/children.js';
import { specFromRequest } from '../src/cluster/commands/spec.js';
import type { Command } from '../src/model/command.js';
import { taskId } from '../src/model/ids.js';
import { systemClock as clock, sleep } from '../src/shared/clock.js';
import { startManager } from '../test/unit/manager/in-process.js';

const TASKS = Number(process.argv[2] ?? 1_000_000);
const BATCH = 1000;
const dataDir = mkdtempSync(join(tmpdir(), 'quorate-verify-'));
const ports = new Set<number>();
const manager = await startManager({
  name: 'm1',
  dataDir,
  initialCluster: [`m1=127.0.0.1:${await freePort(ports, null)}`],
  listenPeer: `127.0.0.1:${await freePort(ports, null)}`,
  maxReserveBytes: '0',
});
const { replica } = manager;
while (replica.leadership === null) await sleep(clock, 10);

const submit = (id: string): Command => ({
  type: 'submit',
  task: specFromRequest({ run: { type: 'handler', name: 'w', input: id.padEnd(100) } }, taskId(id)),
});
for (let from = 0; from < TASKS; from += BATCH) {
  const ids = Array.from({ length: BATCH }, (_, n) => `t${from + n}`);
  const cancels = ids.map((id): Command => ({ type: 'cancel', taskId: taskId(id), reason: 'x' }));
  await replica.propose([...ids.map(submit), ...(from < TASKS / 2 ? cancels : [])], 200 * BATCH);
}
await replica.flush();

let submitted = 0;
/** Submits one task after another until `isDone`, and prints how long that took. */
async function measure(label: string, isDone: () => boolean): Promise<void> {
  globalThis.gc?.();
  const [startedAt, cpu, rss] = [clock.nowMs(), process.cpuUsage(), process.memoryUsage.rss()];
  const latencies: number[] = [];
  let maxRss = rss;
  while (!isDone()) {
    const sentAt = clock.nowMs();
    await replica.propose([submit(`later${submitted++}`)], 200);
    latencies.push(clock.nowMs() - sentAt);
    maxRss = Math.max(maxRss, process.memoryUsage.rss());
    await sleep(clock, 20);
  }
  latencies.sort((a, b) => a - b);
  const at = (share: number) => latencies[Math.floor(share * (latencies.length - 1))]?.toFixed(1);
  const { user, system } = process.cpuUsage(cpu);
  process.stdout.write(
    `${label}: ${((clock.nowMs() - startedAt) / 1000).toFixed(1)} s, ${((user + system) / 1e6).toFixed(1)} s of CPU, resident memory +${Math.round((maxRss - rss) / 2 ** 20)} MiB; a submit takes ${at(0.5)} ms, p99 ${at(0.99)} ms, at most ${at(1)} ms\n`,
  );
}

process.stdout.write(`${JSON.stringify(replica.state.counts)}\n`);
const idleUntil = clock.nowMs() + 10_000;
await measure('without', () => clock.nowMs() > idleUntil);
void replica.propose([{ type: 'verify' }], 32);
await measure('verify', () => replica.verifier.report.digests.length > 0);
await manager.stop();
rmSync(dataDir, { recursive: true });
