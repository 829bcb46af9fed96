/**
 * Compares two clusters in interleaved windows of the same run. Each has its own load generator.
 * Their order is shuffled in each round, and each window starts on an idle machine.
 */
import { cpuMs } from '../../test/support/cpu-time.ts';
import type { Remote } from '../../test/support/processes.ts';
import {
  number,
  printTable,
  progress,
  ratios,
  type Series,
  series,
  spread,
} from '../../test/support/report.ts';
import { atRest } from '../../test/support/stolen.ts';
import { shuffled, warmUp } from '../../test/support/turns.ts';
import type { ClientLoad } from './client-load.ts';
import type { HttpLoad, LoadResult } from './http-load.ts';
import type { Pickup } from './latency.ts';
import type { PickupLoad } from './latency-load.ts';
import { importPackage } from './package.ts';
import { startLoad } from './programs.ts';
import { KEEP_ALL_TASKS, QuorateProcesses } from './quorate.ts';
import type { Fleet } from './worker-fleet.ts';

/** One side of the comparison. */
export interface BenchTarget {
  readonly name: string;
  /** The folder of its build, whose package has the managers, the client and the workers. */
  readonly root: string;
}

export interface Rounds {
  readonly load: string;
  readonly rounds: number;
  readonly warm: number;
  readonly warmSeconds: number;
  readonly seconds: number;
}

interface Sample {
  readonly rate: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** CPU microseconds per operation, for all managers and for the load generator. */
  readonly managersUs: number;
  readonly loadUs: number;
}
interface Measured {
  readonly operations: number;
  readonly seconds: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}
interface Load {
  readonly pid: number;
  /** The windows of a round, by name. */
  readonly windows: { readonly [name: string]: (tag: string) => Promise<Measured> };
  readonly end: () => Promise<void>;
}

function generator<Request, Reply>(
  root: string,
  name: string,
): { readonly remote: Remote<Request, Reply>; readonly pid: number; readonly end: Load['end'] } {
  const remote = startLoad<Request, Reply>(name, root);
  return { remote, pid: remote.started.child.pid as number, end: () => remote.end() };
}

function http(
  root: string,
  quorate: QuorateProcesses,
  name: string,
  seconds: number,
  clients: number,
  batch: number,
): Load {
  const { remote, pid, end } = generator<HttpLoad, LoadResult>(root, 'http-load.ts');
  const kind = batch === 1 ? 'quorate' : 'quorateArray';
  const run = async (tag: string): Promise<Measured> =>
    remote.ask({
      address: (await quorate.leader()).address,
      kind,
      clients,
      seconds,
      batch,
      tag,
    });
  return { pid, windows: { [name]: run }, end };
}

/** Programs run on two workers with 16 slots each. The managers' own build starts those workers. */
async function programs(root: string, { local }: QuorateProcesses, seconds: number): Promise<Load> {
  const { QuorateClient } = await importPackage(root, 'client');
  const client = new QuorateClient({ managers: local.addresses });
  const workers = ['one', 'two'].map((node) => local.startWorker(node, ['--slots', '16']));
  const count = Math.ceil(seconds * 100);
  const runAll = (argv: [string, ...string[]]) => async (tag: string) => {
    await Promise.all(workers.map(({ ready }) => ready));
    const id = `${tag}-${argv.length}`;
    const startedAt = performance.now();
    await client.submit({ id, run: { type: 'exec', argv }, array: { from: 1, to: count } });
    const { state } = await client.waitFor(id);
    if (state !== 'succeeded') throw new Error(`the programs of ${id} are ${state}`);
    const took = (performance.now() - startedAt) / 1000;
    return { operations: count, seconds: took, p50Ms: Number.NaN, p99Ms: Number.NaN };
  };

  return {
    pid: workers[0]?.pid as number,
    windows: {
      'programs without output': runAll(['/bin/true']),
      'programs that print 1,000 lines': runAll(['/usr/bin/seq', '1000']),
    },
    end: () => client.close(),
  };
}

export const LOADS: {
  readonly [name: string]: (
    root: string,
    quorate: QuorateProcesses,
    seconds: number,
  ) => Load | Promise<Load>;
} = {
  submit: (root, quorate, seconds) => {
    const { remote, pid, end } = generator<ClientLoad, LoadResult>(root, 'client-load.ts');
    return {
      pid,
      windows: {
        submit: (tag) => remote.ask({ managers: quorate.addresses, callers: 64, seconds, tag }),
      },
      end,
    };
  },
  single: (root, quorate, seconds) => http(root, quorate, 'single', seconds, 64, 1),
  arrays: (root, quorate, seconds) => http(root, quorate, 'arrays', seconds, 16, 100),
  lifecycle: (root, quorate, seconds) => {
    const { remote, pid, end } = generator<Fleet, { tasks: number; seconds: number }>(
      root,
      'worker-fleet.ts',
    );
    const run = async (tag: string): Promise<Measured> => {
      const took = await remote.ask({
        managers: quorate.addresses,
        workers: 50,
        slots: 10,
        tasks: seconds * 12_000,
        callers: 4,
        batch: 100,
        tag,
      });
      return {
        operations: took.tasks,
        seconds: took.seconds,
        p50Ms: Number.NaN,
        p99Ms: Number.NaN,
      };
    };
    return { pid, windows: { lifecycle: run }, end };
  },
  programs,
  pickup: (root, quorate, seconds) => {
    const { remote, pid, end } = generator<PickupLoad, Pickup>(root, 'latency-load.ts');
    const of = (pattern: PickupLoad['pattern']) => (tag: string) =>
      remote.ask({
        managers: quorate.addresses,
        workers: 50,
        slots: 10,
        pattern,
        seconds,
        tag: `${pattern}${tag}`,
      });
    return {
      pid,
      windows: {
        'pickup, one caller with pauses': of('paused'),
        'pickup, 300 tasks a second': of('steady'),
      },
      end,
    };
  },
};

class Side {
  readonly name: string;
  readonly windows: readonly string[];
  readonly #samples: { readonly [window: string]: Sample[] };
  readonly #quorate: QuorateProcesses;
  readonly #load: Load;

  private constructor(name: string, quorate: QuorateProcesses, load: Load) {
    this.name = name;
    this.#quorate = quorate;
    this.#load = load;
    this.windows = Object.keys(load.windows);
    this.#samples = Object.fromEntries(this.windows.map((window) => [window, []]));
  }

  static async start(
    { name, root }: BenchTarget,
    load: (typeof LOADS)[string],
    seconds: number,
  ): Promise<Side> {
    const quorate = await QuorateProcesses.start({ root, managers: 3, flags: KEEP_ALL_TASKS });
    return new Side(name, quorate, await load(root, quorate, seconds));
  }

  async warmUp(tag: string): Promise<void> {
    for (const window of Object.values(this.#load.windows)) await window(tag);
  }

  async run(window: string, tag: string, counts: boolean): Promise<void> {
    const managers = [1, 2, 3].map((id) => this.#quorate.pid(id));
    const used = (): readonly [number, number] => [
      managers.reduce((sum, pid) => sum + cpuMs(pid), 0),
      cpuMs(this.#load.pid),
    ];

    await atRest();
    const before = used();
    const measured = await this.#load.windows[window]?.(tag);
    const after = used();
    if (!counts || measured === undefined) return;

    const microsPerOperation = (at: 0 | 1): number =>
      ((after[at] - before[at]) * 1000) / measured.operations;
    const { p50Ms, p99Ms } = measured;
    this.#samples[window]?.push({
      rate: measured.operations / measured.seconds,
      p50Ms,
      p99Ms,
      managersUs: microsPerOperation(0),
      loadUs: microsPerOperation(1),
    });
  }

  of(window: string, what: keyof Sample): Series {
    return series((this.#samples[window] ?? []).map((sample) => sample[what]));
  }

  async stop(): Promise<void> {
    await this.#load.end();
    await this.#quorate.stop();
  }
}

/**
 * Prints the results. Returns each window's ratio of the first contestant to the second: of
 * times for `pickup`, otherwise of rates.
 */
export async function compare(
  contestants: readonly [BenchTarget, BenchTarget],
  { load, rounds, warm, warmSeconds, seconds }: Rounds,
): Promise<Record<string, Series>> {
  const loadOf = LOADS[load] as (typeof LOADS)[string];
  const compared = load === 'pickup' ? ('p50Ms' as const) : ('rate' as const);
  const sides = [
    await Side.start(contestants[0], loadOf, seconds),
    await Side.start(contestants[1], loadOf, seconds),
  ] as const;

  try {
    await warmUp(sides, warmSeconds, (side, round) => side.warmUp(`w${round}`));
    for (let round = 1 - warm; round <= rounds; round += 1) {
      progress(
        round > 0
          ? `${load}: round ${round}/${rounds}`
          : `${load}: warming up ${round + warm}/${warm}`,
      );
      for (const window of sides[0].windows)
        for (const side of shuffled(sides)) await side.run(window, `r${round + warm}`, round > 0);
    }
  } finally {
    progress('');
    for (const side of sides) await side.stop();
  }

  const [ours, theirs] = sides;
  const byWindow: Record<string, Series> = {};
  for (const window of ours.windows) {
    printTable(
      `${window}: median (lowest .. highest) of ${rounds} interleaved windows after ${warm} warm-up windows`,
      ['cluster', 'operations/s', 'p50 ms', 'p99 ms', 'managers, CPU us', 'load, CPU us'],
      sides.map((side) => [
        side.name,
        ...(['rate', 'p50Ms', 'p99Ms', 'managersUs', 'loadUs'] as const).map((what) =>
          spread(side.of(window, what)),
        ),
      ]),
    );
    for (const [what, words] of [
      [compared, compared === 'rate' ? 'rates' : 'median times (below 1: the first is faster)'],
      ['managersUs', "the managers' CPU per operation (below 1: the first uses less)"],
    ] as const) {
      const ratio = ratios(ours.of(window, what).samples, theirs.of(window, what).samples);
      const mean = ratio.samples.reduce((sum, one) => sum + one, 0) / ratio.samples.length;
      process.stdout.write(
        `${ours.name} / ${theirs.name}, ${words}, within each round: ${spread(ratio)}; mean ${number(mean)}\n`,
      );
      if (what === compared) byWindow[window] = ratio;
    }
  }
  return byWindow;
}
