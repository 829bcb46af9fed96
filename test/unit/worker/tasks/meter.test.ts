/**
 * How a worker measures its tasks. e2e/containers/usage.test.ts has real control groups and
 * engines.
 */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { MetricsPage } from '../../../../src/metrics/page.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import { toContainerGroup } from '../../../../src/worker/executors/docker/container-meter.ts';
import { measureGroup, type ResourceSample } from '../../../../src/worker/resources/cgroups.ts';
import { addTaskMetrics } from '../../../../src/worker/task-metrics.ts';
import { TaskMeter } from '../../../../src/worker/tasks/meter.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { assignment } from '../../../support/worker/helpers.ts';
import { folder } from '../../../support/worker/programs.ts';

const MIB = 2 ** 20;
const program = (epoch: number, more: object = {}): Assignment => ({
  ...assignment(epoch),
  run: { type: 'exec', argv: ['x'], env: {}, cwd: null },
  ...more,
});
const sample = (cpuMs: number): ResourceSample => ({
  cpuMs,
  memoryBytes: 10 * MIB,
  anonymousBytes: 4 * MIB,
});

t.test(
  'CPU is the average since the last measurement, and a stuck engine delays little',
  async (t) => {
    const clock = new ManualClock();
    let calls = 0;
    let nextSample: Promise<ResourceSample | null> = Promise.resolve(sample(1000));
    const measure = () => {
      calls++;
      return nextSample;
    };
    const run = { measure, stop() {}, done: new Promise<never>(() => {}) };
    const attempts = [{ assignment: program(1), run, startedAt: clock.nowMs() }];
    const meter = new TaskMeter(() => attempts, clock);
    const readCpuMillis = async () => (await meter.measure()).map(({ used }) => used?.cpuMillis);

    t.same([await readCpuMillis(), calls], [[], 0], 'a task that has just begun costs nothing');

    // One second of CPU in two seconds is 500 millicores.
    await clock.advance(2000);
    t.match(await meter.measure(), [{ used: { cpuMillis: 500, memoryMiB: 10, anonymousMiB: 4 } }]);
    t.same([await readCpuMillis(), calls], [[500], 1], 'a second reader gets the same figures');

    nextSample = Promise.reject(new Error('the engine is down'));
    nextSample.catch(() => {});
    await clock.advance(5000);
    t.same(await readCpuMillis(), [undefined]);

    // The task has used 20 s of CPU in the 10 s since the last good sample.
    nextSample = Promise.resolve(sample(21_000));
    await clock.advance(5000);
    t.same(await readCpuMillis(), [2000]);

    nextSample = Promise.resolve(sample(5));
    await clock.advance(5000);
    t.same(await readCpuMillis(), [0], 'the counter of a restarted instance begins again');

    // The engine hangs. After two seconds, the reader gets the previous figure.
    nextSample = new Promise(() => {});
    await clock.advance(5000);
    const waiting = readCpuMillis();
    await settle();
    await clock.advance(2000);
    t.same(await waiting, [0]);

    // The hanging request was the fifth, and no sixth is sent.
    await clock.advance(60_000);
    t.same(
      [await readCpuMillis(), calls],
      [[undefined], 5],
      'old figures expire, and requests do not pile up',
    );

    attempts.pop();
    t.same(await readCpuMillis(), []);
  },
);

t.test('a control group of version 2 is read as docker stats reads it', async (t) => {
  const group = folder(t);
  t.equal(measureGroup(2, group), null);

  writeFileSync(join(group, 'memory.current'), '9000\n');
  writeFileSync(
    join(group, 'memory.stat'),
    'anon 3000\nfile 6000\nshmem 500\nanon_thp 0\ninactive_anon 1\ninactive_file 4000\nactive_file 1500\n',
  );
  writeFileSync(join(group, 'cpu.stat'), 'usage_usec 2500000\nuser_usec 2000000\n');
  // Memory is current - inactive_file, and anonymous memory is anon + shmem.
  t.same(measureGroup(2, group), { cpuMs: 2500, memoryBytes: 5000, anonymousBytes: 3500 });
});

t.test('metrics sum up by service or queue', async (t) => {
  const page = new MetricsPage('0');
  const web = { instance: { service: 'web' }, resources: { cpuMillis: 500, memoryMiB: 100 } };
  const used = (memoryMiB: number) => ({ cpuMillis: 250, memoryMiB, anonymousMiB: 0 });
  addTaskMetrics(page, () => [
    { assignment: program(1, web), used: used(90) },
    { assignment: program(2, web), used: used(10) },
    { assignment: program(3, { queue: 'web' }), used: used(1) },
    { assignment: program(4), used: undefined },
  ]);

  const lines = (await page.scrapeOwn()).match(/(?<=^quorate_worker_tasks_).*/gm);
  t.same(lines, [
    'cpu_cores{service="web"} 0.5',
    'cpu_cores{queue="web"} 0.25',
    'cpu_limit_cores{service="web"} 1',
    `memory_bytes{service="web"} ${100 * MIB}`,
    `memory_bytes{queue="web"} ${MIB}`,
    `memory_limit_bytes{service="web"} ${200 * MIB}`,
    'max_memory_ratio{service="web"} 0.9',
    'unmeasured{service="web"} 0',
    'unmeasured{queue="web"} 0',
    'unmeasured{queue="default"} 1',
  ]);
});

t.test("a container's control group is the outermost group with its id", async (t) => {
  const find = (directory: string) =>
    toContainerGroup({ version: 2, mount: '/cg', directory }, 'abc')?.directory ?? null;
  t.equal(find('/cg/docker/abc'), '/cg/docker/abc');
  t.equal(
    find('/cg/system.slice/docker-abc.scope/init.scope'),
    '/cg/system.slice/docker-abc.scope',
  );
  t.equal(find('/cg/user.slice'), null);
});
