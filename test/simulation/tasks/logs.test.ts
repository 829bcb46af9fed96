/**
 * A client follows a task's log while managers crash and connections break. No byte is repeated or
 * skipped. Runs in virtual time.
 */

import { type LogChunk, QuorateClient, type TaskView } from '../../../src/client/index.ts';
import t from '../../support/exact-tap.ts';
import { fail } from '../../support/simulated/failure.ts';
import { slow } from '../../support/slow.ts';
import { Scenario } from '../story.ts';
import { logLine } from '../world/workers.ts';

t.setTimeout(0);

const TASK_ID = 'told';
const LINES = 300;
/** The whole log of the attempt with this epoch. */
const getText = (epoch: number): string =>
  Array.from({ length: LINES }, (_, line) => `${logLine(epoch, line)}\n`).join('');

interface Seen {
  /** The bytes read from each attempt, by epoch. */
  readonly read: Map<number, number>;
  readonly attempts: TaskView['attempts'];
  readonly faults: number;
}

/** Follows the log of a task whose first attempt fails, and checks each chunk as it arrives. */
function follow(seed: number): Promise<Seen> {
  const scenario = new Scenario('followed log', seed, { managers: 3, workers: 2 });
  const { world, random } = scenario;
  const { network, scheduler } = world;
  const process = world.newProcess('reader');
  const client = new QuorateClient({
    managers: world.addresses,
    transport: world.callPort(process, 'reader'),
    clock: process.clock,
    random: random.fork('reader'),
    requestTimeout: 60_000,
    tryTimeout: 2000,
  });

  const read = new Map<number, number>();
  let last: LogChunk | null = null;
  const checkChunk = (chunk: LogChunk): void => {
    const { epoch, bytes, next, skipped } = chunk;
    const from = next.from - bytes.length;
    const before = last?.epoch === epoch ? last.next.from : 0;
    if (last !== null && epoch < last.epoch)
      fail('logs', `epoch ${epoch} arrived after epoch ${last.epoch}`);
    if (skipped !== 0 || from !== before)
      fail(
        'logs',
        `epoch ${epoch}: ${before} bytes were read, ${skipped} were skipped, and the next ones begin at ${from}`,
      );

    const expected = getText(epoch).slice(from, next.from);
    if (bytes.toString() !== expected)
      fail(
        'logs',
        `epoch ${epoch}, from ${from}: ${JSON.stringify(bytes.toString())} instead of ${JSON.stringify(expected)}`,
      );
    last = chunk;
    read.set(epoch, next.from);
  };

  const cutForAWhile = (a: string, b: string): void => {
    network.cutBoth(a, b);
    scheduler.at(random.real(100, 1500), null, 'heal', () => {
      network.healLink(a, b);
      network.healLink(b, a);
    });
  };

  return scenario.run(async () => {
    await scenario.begin(TASK_ID, { ms: 15_000, fate: 'failFirst', lines: LINES });

    let isOver = false;
    let faults = 0;
    const injectFaults = async (): Promise<void> => {
      for (; !isOver; faults++) {
        const manager = random.pick(world.managers);
        if (
          random.chance(0.4) &&
          manager.process !== null &&
          world.managers.every((box) => box.replica !== null)
        ) {
          world.crashManager(manager);
          scheduler.at(random.real(100, 1500), null, 'restart', () => world.startManager(manager));
        } else
          cutForAWhile(
            manager.endpoint,
            random.pick(['reader', ...world.workers.map(({ nodeId }) => nodeId)]),
          );
        await scheduler.sleep(random.real(500, 3000));
      }
    };

    const faultsEnded = injectFaults();
    for await (const chunk of client.logs(TASK_ID, { follow: true, after: { epoch: 0, from: 0 } }))
      if (chunk.bytes.length > 0) checkChunk(chunk);
    isOver = true;
    await faultsEnded;

    const { attempts } = await client.getTask(TASK_ID);
    return { read, attempts, faults };
  });
}

slow.test(
  'following a log across crashes and broken connections delivers each byte once',
  async (t) => {
    let [faults, wholeLogs] = [0, 0];
    for (let seed = 1; seed <= 15; seed++) {
      const seen = await follow(seed);
      faults += seen.faults;

      // The log of a lost or reassigned attempt is incomplete.
      for (const { epoch, outcome, nodeId } of seen.attempts)
        if (outcome === 'failed' || outcome === 'succeeded') {
          wholeLogs++;
          t.equal(
            seen.read.get(epoch),
            getText(epoch).length,
            `seed ${seed}: epoch ${epoch} on ${nodeId}, which has ${outcome}, was read to its end`,
          );
        }
    }

    // The seeds must have exercised enough to prove something.
    t.ok(faults > 100 && wholeLogs > 20, `${faults} faults, ${wholeLogs} whole logs`);
  },
);
