/** Measures the rows of one group, with the builds and the yardsticks in a shuffled order. */
import { treeCpuMs } from '../../test/support/cpu-time.ts';
import { progress } from '../../test/support/report.ts';
import { atRest } from '../../test/support/stolen.ts';
import { shuffled } from '../../test/support/turns.ts';
import { Bull, PEERS_FOLDER, writeProgram } from './bull.ts';
import type { Group } from './group.ts';
import { type Measure, OwnTime, type Row, type Time, type Yardstick } from './rows.ts';
import { Site } from './site.ts';

export interface Sample {
  readonly ms: number;
  /** The CPU time of this process and of its descendants. */
  readonly cpuMs: number;
}

export interface Plan {
  readonly build: string;
  readonly base: string | undefined;
  readonly managers: number;
  readonly rounds: number;
  readonly scale: number;
  readonly only: RegExp;
  readonly hasYardsticks: boolean;
}

export interface MeasuredRow {
  readonly title: string;
  readonly yardstickName: string;
  readonly own: Sample[];
  readonly yardstick: Sample[];
  /** Empty without a base, and for a feature that the base lacks. */
  readonly base: Sample[];
}

async function sample(measure: Measure): Promise<Sample> {
  const taken: Sample[] = [];
  const time: Time = async (call, repeats = 1) => {
    // The other build, or the preparation of this row, may still be writing.
    await atRest();
    const [cpuBefore, began] = [treeCpuMs(process.pid), performance.now()];
    const result = await call();
    const ms = result instanceof OwnTime ? result.ms : performance.now() - began;
    taken.push({ ms: ms / repeats, cpuMs: (treeCpuMs(process.pid) - cpuBefore) / repeats });
  };

  // If the row calls `time` itself, that call ends first.
  await time(() => measure(time));
  return taken[0] as Sample;
}

async function sampleBase(row: Row | undefined, samples: Sample[]): Promise<void> {
  if (row === undefined) return;
  try {
    samples.push(await sample(row[1]));
  } catch (error) {
    progress(`the base cannot do "${row[0]}": ${error}\n`);
  }
}

export async function measureGroup(group: Group, plan: Plan): Promise<MeasuredRow[]> {
  const bull = await Bull.start();
  const sites: Site[] = [];
  async function prepare(root: string): Promise<Row[]> {
    const site = await Site.start(root, plan.managers);
    sites.push(site);
    const rows = await group({
      site,
      bull,
      scaled: (size) => Math.ceil(size * plan.scale),
      runBullProgram: (queue, code, connection = bull.connection) =>
        site.node(writeProgram(queue, code, connection), { cwd: PEERS_FOLDER }),
    });
    return rows.filter(([title]) => plan.only.test(title));
  }

  const rows = await prepare(plan.build);
  const baseRows = plan.base === undefined ? [] : await prepare(plan.base);
  const measured = rows.map(
    ([title, , { name }]): MeasuredRow => ({
      title,
      yardstickName: name,
      own: [],
      yardstick: [],
      base: [],
    }),
  );

  for (let round = 0; round < plan.rounds; round++) {
    const ofYardsticks = new Map<Yardstick, Sample>();
    for (const [at, [title, measure, yardstick]] of rows.entries()) {
      const result = measured[at] as MeasuredRow;
      progress(`round ${round + 1}: ${title}`);

      const sampleYardstick = async (): Promise<void> => {
        const taken = ofYardsticks.get(yardstick) ?? (await sample(yardstick.measure));
        ofYardsticks.set(yardstick, taken);
        result.yardstick.push(taken);
      };
      const sides = [
        async () => result.own.push(await sample(measure)),
        () => sampleBase(baseRows[at], result.base),
        ...(plan.hasYardsticks ? [sampleYardstick] : []),
      ];
      for (const takeSample of shuffled(sides)) await takeSample();
    }
  }

  await Promise.all([bull.close(), ...sites.map((site) => site.close())]);
  return measured;
}
