/**
 * Replays on the real event loop, where a handler gets many stored answers in one turn
 * (replay-pace.ts). A clock without `soonWatched` gives one answer in each turn, and is the
 * reference.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { HistoryEntry } from '../../../../src/model/steps/history.ts';
import { RUN_OPTIONS } from '../../../../src/model/task.ts';
import type { Handler } from '../../../../src/protocol/handlers.ts';
import { type Clock, systemClock } from '../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import type { HistoryPort } from '../../../../src/worker/executors/executor.ts';
import { createHandlerExecutor } from '../../../../src/worker/executors/handler/handler.ts';
import { AttemptOutput } from '../../../../src/worker/executors/output.ts';
import t from '../../../support/exact-tap.ts';
import { seededRandom } from '../../../support/seeded-random.ts';

/** Time stands still, so that the speed of the machine never ends a burst. */
const burstClock: Clock = { ...systemClock, nowMs: () => 0 };
const { soonWatched: _, ...referenceClock } = burstClock;

const range = (length: number): number[] => Array.from({ length }, (_, index) => index);
const mustNotRun = (): never => {
  throw new Error('a stored step has run again');
};

/** Runs a handler whose steps are all stored, in the order of `names`. */
async function replay(clock: Clock, names: readonly string[], main: Handler): Promise<void> {
  const entries = names.map((name): HistoryEntry => ({ kind: 'step', name, payload: '1' }));
  const port: Partial<HistoryPort> = { watch() {}, watchClosing() {} };
  const options = { handlers: { main }, clock, logger: silentLogger, maxBlockMs: 60_000 };

  const { state } = await createHandlerExecutor(options).start(
    {
      ...RUN_OPTIONS,
      taskId: 'task',
      epoch: 1,
      attempt: 1,
      run: { type: 'handler', name: 'main', input: null },
      history: { entries, length: entries.length, values: [], valueCount: 0 },
    },
    { progress() {}, output: new AttemptOutput(), openHistory: () => port as HistoryPort },
  ).done;
  if (state !== 'succeeded') throw new Error(`the replay has ended as ${state}`);
}

/** Calls `onTurn` in each turn of the event loop, like another job, until `work` has ended. */
async function runBeside(work: Promise<unknown>, onTurn: () => void): Promise<void> {
  const ended = work.then(() => true);
  while (!(await Promise.race([ended, nextTurn(false)]))) onTurn();
}

t.test('a long history is replayed in a few turns of the event loop', async (t) => {
  const names = range(1000).map(String);
  const handlers: Record<string, Handler> = {
    parallel: (_, { step }) => Promise.all(names.map((name) => step(name, mustNotRun))),
    async sequential(_, { step }) {
      for (const name of names) await step(name, mustNotRun);
    },
  };

  for (const [shape, handler] of Object.entries(handlers)) {
    let turns = 0;
    await runBeside(replay(burstClock, names, handler), () => turns++);
    t.ok(turns < 10, `${shape} steps took ${turns} turns`);
  }
});

t.test('all replays together take 10 ms of a turn, and one answer each', async (t) => {
  let nowMs = 0;
  const clock = { ...systemClock, nowMs: () => nowMs };
  const names = range(50).map(String);
  const slowHandler: Handler = async (_, { step }) => {
    for (const name of names) {
      await step(name, mustNotRun);
      nowMs++;
    }
  };

  const turnEnds = [0];
  const replays = Promise.all(range(10).map(() => replay(clock, names, slowHandler)));
  await runBeside(replays, () => turnEnds.push(nowMs));

  const longestMs = Math.max(...turnEnds.map((end, at) => end - (turnEnds[at - 1] ?? 0)));
  t.ok(longestMs <= 10 + 10, `the longest turn took ${longestMs} ms`);
});

t.test('branches see the same order in bursts, whatever they await between steps', async (t) => {
  const nextTick = () => new Promise((resolve) => process.nextTick(resolve));

  let compared = 0;
  for (let seed = 1; seed <= 200; seed++) {
    const random = seededRandom(seed);
    const pick = (count: number): number => random.uint32() % count;
    const pickDetour = (): (() => unknown)[] =>
      pick(20) === 0
        ? range(1 + pick(5)).map(() => () => nextTurn())
        : range(pick(30)).map(() => (pick(3) === 0 ? nextTick : () => null));

    const calls = range(20).map((at) => ({ name: `${at}`, branch: pick(3), detour: pickDetour() }));
    const names = calls.map(({ name }) => name);
    const trace = async (clock: Clock): Promise<string[]> => {
      const events: string[] = [];
      await replay(clock, names, async (_, { step }) => {
        const runBranch = async (branch: number): Promise<void> => {
          for (const { name, detour } of calls.filter((call) => call.branch === branch)) {
            for (const wait of detour) await wait();
            events.push(`call ${name}`);
            await step(name, mustNotRun);
            events.push(`answer ${name}`);
          }
        };
        await Promise.all(range(3).map(runBranch));
      });
      return events;
    };

    // A branch that waits for too many turns does not replay in order on the reference clock either.
    const expected = await trace(referenceClock);
    const answers = expected.filter((event) => event.startsWith('answer'));
    if (answers.some((event, at) => event !== `answer ${at}`)) continue;

    compared++;
    t.same(await trace(burstClock), expected, `seed ${seed}`);
  }
  t.ok(compared > 50, `${compared} handlers were compared`);
});

t.test('a burst does not overtake a branch that waits for something outside', async (t) => {
  const chain = range(30).map(String);

  for (const clock of [referenceClock, burstClock]) {
    // This stands for a file that takes ten turns to read.
    const file = range(10).reduce((earlier) => earlier.then(() => nextTurn()), Promise.resolve());
    await replay(clock, [...chain, 'winner', 'loser'], async (_, { step }) => {
      const readFirst = file.then(() => step('winner', mustNotRun)).then(() => 'winner');
      const runChain = async (): Promise<string> => {
        for (const name of [...chain, 'loser']) await step(name, mustNotRun);
        return 'loser';
      };
      t.equal(await Promise.race([readFirst, runChain()]), 'winner');
    });
  }
});

/** Returns the winner of a race in which the faster branch yields once after its only step. */
async function replayRaceWithYield(clock: Clock): Promise<string> {
  let winner = '';
  await replay(clock, ['cache', 'search', 'rank'], async (_, { step }) => {
    winner = await Promise.race([
      step('cache', mustNotRun).then(() => nextTurn('cache')),
      step('search', mustNotRun)
        .then(() => step('rank', mustNotRun))
        .then(() => 'search'),
    ]);
  });
  return winner;
}

t.test('a branch that yields after its last step still wins its race', async (t) => {
  t.equal(await replayRaceWithYield(referenceClock), 'cache');
  t.equal(await replayRaceWithYield(burstClock), 'cache');
});

t.test('replays keep their order if setImmediate returns another handle, or none', async (t) => {
  const original = globalThis.setImmediate;

  for (const handle of [{}, 1, undefined]) {
    const polyfill = (call: () => void): unknown => {
      original(call);
      return handle;
    };
    Object.assign(globalThis, { setImmediate: polyfill });
    try {
      t.equal(await replayRaceWithYield(burstClock), 'cache');
    } finally {
      globalThis.setImmediate = original;
    }
  }
});
