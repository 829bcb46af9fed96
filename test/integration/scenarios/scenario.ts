/**
 * Plays a user's program on any build, in virtual time, and measures what that user sees.
 *
 * Every scenario has these figures, in which tasks that retention has deleted are not counted:
 *
 * - `failed`: tasks that failed for good.
 * - `unfinished`: tasks that had not ended when the program did.
 * - `repeated`: calls of `effect` with a key that was used before.
 * - `longestSeconds`: the longest time from the submit of a task to its end.
 *
 * For the figures that a program returns, lower is better too.
 */

import { readdirSync } from 'node:fs';
import type * as Sdk from '../../../src/index.ts';
import type * as Testing from '../../../src/testing/index.ts';
import type { WorkerIdentity } from '../../../src/worker/identity.ts';
import { importFromBuild } from '../../support/other-build.ts';
import { BACKLOG_QUEUE, LOADS, type Load, STARTS_AT } from './loads.ts';

/** Lower is better for each figure. */
export type Figures = Readonly<Record<string, number>>;

/** One play of a program, and what its user may see. */
export interface Play {
  readonly name: string;
  /** The program. It may return figures beside those that every scenario has. */
  run(app: Application): Promise<Figures> | Promise<void>;
  /** The bound of each figure. One that is not listed must be 0. */
  readonly max: Figures;
  /** For figures that an earlier release had better: what they were, and why they got worse. */
  readonly worse?: { readonly before: Figures; readonly why: string };
  readonly load?: Load;
  /** Set if the program submits no task to `cluster`, so that only its own figures count. */
  readonly hasOwnCluster?: true;
}

export interface Scenario extends Omit<Play, 'load'> {
  /** For a load: the bounds that differ under it, or why it has no meaning for this scenario. */
  readonly under?: Partial<Record<Load, Pick<Play, 'max' | 'worse'> | string>>;
}

/** Under a load, all tasks must end within this time. It is shorter than their retention. */
const MAX_FINISH_MS = 3 * 86_400_000;

export type WorkerOptions = Parameters<Testing.TestCluster['startWorker']>[0];

/** All that a scenario uses of Quorate. It imports only types, so that it runs on other builds. */
export interface Application {
  /** The exports of the package `quorate`. */
  readonly sdk: typeof Sdk;
  /** The folder of the build that is being played. */
  readonly root: string;
  readonly cluster: Testing.TestCluster;
  readonly client: Testing.TestCluster['client'];
  /** Records a side effect that should happen once. */
  effect(key: string): void;
  /** The keys given to `effect`, in order. */
  readonly effects: readonly string[];
  /** Starts a worker that `deploy` and `crash` leave alone. */
  startWorker(options: WorkerOptions): Promise<Sdk.Worker>;
  /** Starts `count` workers with the same options. */
  startWorkers(count: number, options: WorkerOptions): Promise<void>;
  /** Replaces those workers one by one: starts a new one, and closes an old one as a signal would. */
  deploy(options: WorkerOptions): Promise<void>;
  /** Starts the oldest of them again, as after a crash: the cluster gets no report from it. */
  crash(options: WorkerOptions): Promise<void>;
  /** Like `cluster.advance`. Under a load, it then continues until all tasks have ended. */
  finish(duration: number | string): Promise<void>;
}

/** The scenarios of all files `*.scenarios.ts` in this folder. */
export async function loadScenarios(): Promise<Scenario[]> {
  const files = readdirSync(import.meta.dirname).filter((name) => name.endsWith('.scenarios.ts'));
  const modules = await Promise.all(files.sort().map((name) => import(`./${name}`)));
  return modules.flatMap((module: { scenarios: Scenario[] }) => module.scenarios);
}

const isTime = (figure: string): boolean => figure.endsWith('Seconds');

/** The scenario under each load that has a meaning for it. It keeps its bounds, except for times. */
export function listUnderLoad({ name, run, max, under = {} }: Scenario): Play[] {
  const kept = Object.fromEntries(Object.entries(max).filter(([figure]) => !isTime(figure)));
  return (Object.keys(LOADS) as Load[]).flatMap((load) => {
    const own = under[load];
    if (typeof own === 'string') return [];
    return {
      ...own,
      name: `${name}, ${LOADS[load].title}`,
      run,
      load,
      max: { ...kept, ...own?.max },
    };
  });
}

export const getBound = ({ max, load }: Play, figure: string): number =>
  max[figure] ?? (load !== undefined && isTime(figure) ? MAX_FINISH_MS / 1000 : 0);

/** `root` is the folder of a built clone. */
export async function playScenario(root: string, play: Play): Promise<Figures> {
  const { run, load, hasOwnCluster } = play;
  const sdk: typeof Sdk = await importFromBuild(root, 'src/index.ts');
  const { createTestCluster }: typeof Testing = await importFromBuild(root, 'src/testing/index.ts');
  // No scenario has real I/O, so a handler that is still busy waits for another task or the clock.
  const cluster = await createTestCluster({ now: STARTS_AT, handlerWait: 0 });

  const effects: string[] = [];
  const workers: Sdk.Worker[] = [];
  const app: Application = {
    sdk,
    root,
    cluster,
    client: cluster.client,
    effects,
    effect: (key) => void effects.push(key),
    async startWorker(options) {
      const prepared = load === undefined ? options : await LOADS[load].prepare(app, options);
      const identity = createIdentity(options.nodeId ?? `worker-${cluster.workers.length + 1}`);
      // Real workers prefetch by default, but those of a test cluster do not.
      return cluster.startWorker({ prefetch: true, ...prepared, identity } as WorkerOptions);
    },
    async startWorkers(count, options) {
      for (const _ of range(count)) workers.push(await app.startWorker(options));
    },
    async deploy(options) {
      for (const old of workers.splice(0)) {
        await app.startWorkers(1, options);
        await old.close();
      }
    },
    async crash(options) {
      const { nodeId } = workers.shift() as Sdk.Worker;
      await app.startWorkers(1, { ...options, nodeId });
    },
    async finish(duration) {
      await cluster.advance(duration);
      if (load === undefined) return;
      for (let ms = 1000; 2 * ms < MAX_FINISH_MS && (await hasUnfinished(app)); ms *= 2)
        await cluster.advance(ms);
    },
  };

  try {
    const own = await run(app);
    if (hasOwnCluster) return own ?? {};
    await app.finish(0);
    return { ...(await measure(app)), ...(own ?? {}) };
  } finally {
    await cluster.close();
  }
}

/** As with a data directory, a worker that starts again for a node is known as the same one. */
const createIdentity = (nodeId: string): WorkerIdentity => ({
  key: nodeId,
  nodeId,
  keysFile: null,
  logsDir: null,
  volumesDir: null,
  rename() {
    throw new Error(`the worker did not get its node ${nodeId}`);
  },
  async release() {},
});

async function hasUnfinished({ client }: Application): Promise<boolean> {
  for await (const { name, counts } of client.queues.list())
    if (name !== BACKLOG_QUEUE && counts.pending + counts.assigned + counts.running > 0)
      return true;
  return false;
}

async function measure({ cluster, client, effects }: Application): Promise<Figures> {
  let [failed, unfinished, longestMs] = [0, 0, 0];
  let isEmpty = true;
  for await (const { queue, state, submittedAt, finishedAt } of client.listTasks()) {
    if (state === 'failed') failed++;
    if (queue === BACKLOG_QUEUE) continue;
    isEmpty = false;
    if (finishedAt === null) unfinished++;
    longestMs = Math.max(longestMs, (finishedAt ?? cluster.now()) - submittedAt);
  }

  if (isEmpty) throw new Error('no task is left to measure: end the scenario within the retention');
  const repeated = effects.length - new Set(effects).size;
  return { failed, unfinished, repeated, longestSeconds: Math.ceil(longestMs / 1000) };
}

/** 0 to `length` - 1. */
export const range = (length: number): number[] => Array.from({ length }, (_, index) => index);
