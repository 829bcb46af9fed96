/**
 * The memory of a pending task, beside another build, and what the state limit charges for it. Each
 * figure comes from a process of its own, and includes buffers. It fails if a goal is missed.
 * `node bench/heap.ts [--base BUILT_CLONE] [--tasks 1000000] [--cases plain,grouped]`
 */
import { execFileSync } from 'node:child_process';
import { parseArgs } from 'node:util';
import { parsePackKey } from '../src/cluster/codec/records.ts';
import type { SpecRequest } from '../src/cluster/commands/tasks/spec.ts';
import type { Command } from '../src/model/command.ts';
import { revision, taskId } from '../src/model/ids.ts';
import { getNewestVersion, VERSIONS } from '../src/model/versions.ts';
import { liveRecords } from '../test/support/cluster/live-records.ts';
import { importFromBuild } from '../test/support/other-build.ts';
import { packageRoot } from '../test/support/package-root.ts';

/** The most that a task may take, as a multiple of the other build's figure. */
const MAX_RATIO = 1.1;

interface Case {
  readonly request: (n: number) => Partial<SpecRequest>;
  /** Tasks in one command batch. The default is 100. */
  readonly batchTasks?: number;
  /** The time between two batches. */
  readonly batchMs?: number;
}

const START_AT = 1_800_000_000_000;
const HOUR_MS = 3_600_000;
const toRun = (n: number, name = 'digest') =>
  ({
    type: 'handler',
    name,
    input: { path: `/srv/files/of/a/customer/${n}.bin`, bytes: n },
  }) as const;

/** Texts that leave memory. */
const toTexts = (n: number) => ({ labels: { order: `${n}` }, headers: { trace: `${n}` } });

const CASES: Record<string, Case> = {
  plain: { request: () => ({}) },
  grouped: {
    request: (n) => ({
      run: toRun(n, `resize-image-${n % 3}`),
      group: `customer-${n % 1000}`,
      ...(n % 2 === 0 ? { delay: HOUR_MS + n } : { runAt: START_AT + HOUR_MS + n }),
    }),
  },
  sameOptions: { request: () => ({ queue: 'files', maxAttempts: 5, timeout: 60_000 }) },
  alone: { request: () => ({}), batchTasks: 1 },
  delayedAlone: { request: (n) => ({ delay: HOUR_MS + 1000 * n }), batchTasks: 1 },
  traced: {
    request: (n) => ({
      unique: { key: `file/${n}`, ttl: 0, onConflict: 'reject' },
      headers: { traceparent: `00-${String(n).padStart(32, '0')}-00f067aa0ba902b7-01` },
      labels: { [`order-${n}`]: `${n}` },
      deadline: START_AT + 1000 * HOUR_MS + n,
    }),
  },
  reminders: { request: (n) => ({ ...toTexts(n), delay: 720 * HOUR_MS + n }) },
  remindersAlone: { request: (n) => ({ ...toTexts(n), runAt: 2 * START_AT + n }), batchTasks: 1 },
  remindersOverdue: {
    request: (n) => ({ ...toTexts(n), delay: 1000 * (n % 100) }),
    batchMs: 100_000,
  },
  labelledAlone: { request: toTexts, batchTasks: 1 },
  ownOptions: { request: (n) => ({ timeout: 1000 + n, backoff: { delay: n, maxDelay: 2 * n } }) },
  ownClass: {
    request: (n) => ({
      priority: 1,
      constraints: [{ label: 'host', operator: 'in', values: [`host-number-${n}`] }],
    }),
  },
  programs: { request: (n) => ({ run: { type: 'exec', argv: ['sha256sum', `/srv/${n}.bin`] } }) },
};

/** Bytes for each task. */
interface Figures {
  readonly submitted: number;
  readonly restored: number;
  readonly charged: number;
}

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    tasks: { type: 'string', default: '1000000' },
    cases: { type: 'string', default: 'plain,grouped' },
    // Set for a child process: the root of the build that it measures.
    build: { type: 'string' },
  },
});
const tasks = Number(values.tasks);

async function loadBuild(root: string) {
  const load = (path: string) => importFromBuild(root, `src/cluster/${path}.ts`);
  return {
    ...(await load('commands/apply')),
    ...(await load('commands/tasks/spec')),
    ...(await load('commands/command-batch')),
    ...(await load('state/state')),
    ...(await load('state/dirty-set')),
    ...(await load('state/restore')),
    ...(await load('state/usage')),
  } as typeof import('../src/cluster/commands/apply.ts') &
    typeof import('../src/cluster/commands/tasks/spec.ts') &
    typeof import('../src/cluster/commands/command-batch.ts') &
    typeof import('../src/cluster/state/state.ts') &
    typeof import('../src/cluster/state/dirty-set.ts') &
    typeof import('../src/cluster/state/restore.ts') &
    typeof import('../src/cluster/state/usage.ts');
}

function usedBytes(): number {
  // The second collection waits until the first has freed its buffers.
  globalThis.gc?.();
  globalThis.gc?.();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

/** Holds the packs of unfinished tasks in memory that is allocated at once, and so is not measured. */
function createDisk() {
  const bytes = Buffer.allocUnsafe(1024 * tasks);
  const ranges = new Float64Array(tasks + 2);
  let end = 0;
  return {
    set(key: string, value: Uint8Array): void {
      bytes.set(value, end);
      ranges.set([end, end + value.length], parsePackKey(key));
      end += value.length;
    },
    get: (key: string) => bytes.subarray(ranges[parsePackKey(key)], ranges[parsePackKey(key) + 1]),
  };
}

/** Submits as on a leader, whose tasks come from parsed requests. Then restores their records. */
async function measure(
  root: string,
  { request, batchTasks = 100, batchMs = batchTasks === 1 ? 1000 : 1 }: Case,
): Promise<Figures> {
  const build = await loadBuild(root);
  const toSubmit = (n: number): Command => {
    const id = `0190f8a0-1234-7abc-8def-${n.toString(16).padStart(12, '0')}`;
    const parsed = JSON.parse(JSON.stringify({ id, run: toRun(n), ...request(n) }));
    return { type: 'submit', task: build.specFromRequest(parsed, taskId(parsed.id)) };
  };

  const disk = createDisk();
  const before = usedBytes();
  let state = build.createState(undefined, disk.get);
  state.version = { ...state.version, number: getNewestVersion(VERSIONS) };
  state.settings = { ...state.settings, maxStateBytes: Number.MAX_SAFE_INTEGER };

  const events = new Map<string, Uint8Array>();
  const write = (): void => {
    const { changes, writeSeq } = build.takeChanges(state);
    for (const { key, value } of changes)
      if (key[0] === 'h' && value) events.set(key, value);
      else if (key.startsWith('t/') && value) disk.set(key, value);
    build.markDurable(state, writeSeq);
  };

  for (let n = 0, index = 1; n < tasks; n += batchTasks, index++) {
    const commands = Array.from({ length: batchTasks }, (_, offset) => toSubmit(n + offset));
    const batch = { at: START_AT + batchMs * index, commands };
    build.encodeBatch(batch);
    build.applyBatch(state, batch, revision(index), (key) => events.get(key));
    if (n % 10_000 === 0) write();
  }
  // The lowest limit has the smallest budget for texts, which would hide a charge that is too low.
  state.settings = { ...state.settings, maxStateBytes: 0 };
  write();
  events.clear();

  if (state.tasks.size !== tasks)
    throw new Error(`${state.tasks.size} of ${tasks} tasks are pending`);
  const submitted = (usedBytes() - before) / tasks;
  const charged = build.stateBytes(state) / tasks;

  const records = liveRecords(state);
  state = build.createState(undefined, disk.get);
  const restorer = new build.StateRestorer(state);
  for (const { key, value } of records) restorer.add(key, value as Uint8Array);
  records.length = 0;
  restorer.finish();
  const restored = (usedBytes() - before) / tasks;

  if (build.stateBytes(state) / tasks !== charged) throw new Error('a restart changes the charge');
  // Keeps the disk alive until here, also in a build that does not use it.
  disk.get('t/0');
  return { submitted, restored, charged };
}

function measureInChild(root: string, name: string): Figures {
  const flags = ['--build', root, '--tasks', values.tasks, '--cases', name];
  const file = import.meta.filename;
  const output = execFileSync(process.execPath, [
    '--expose-gc',
    '--max-old-space-size=4096',
    file,
    ...flags,
  ]);
  return JSON.parse(output.toString()) as Figures;
}

function compare(name: string) {
  const own = measureInChild(packageRoot(), name);
  const base = values.base === undefined ? null : measureInChild(values.base, name);
  for (const moment of ['submitted', 'restored'] as const) {
    const ratio = base === null ? 0 : own[moment] / base[moment];
    const isMissed = ratio > MAX_RATIO || own[moment] > own.charged;
    if (isMissed) process.exitCode = 1;
    const beside =
      base === null ? '' : `; base ${Math.round(base[moment])}, ratio ${ratio.toFixed(2)}`;
    console.log(
      `${name}, ${moment}: ${Math.round(own[moment])} bytes, charged ${Math.round(own.charged)}${beside}${isMissed ? ' MISSED' : ''}`,
    );
  }
}

const names = values.cases === 'all' ? Object.keys(CASES) : values.cases.split(',');
if (!names.every((name) => name in CASES))
  throw new Error(`--cases takes all, or some of ${Object.keys(CASES).join(', ')}`);
if (values.build === undefined) names.forEach(compare);
else console.log(JSON.stringify(await measure(values.build, CASES[values.cases] as Case)));
