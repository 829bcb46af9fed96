/**
 * Checks linearizability from the caller's side: a call with all its repeats is one operation.
 *
 * Real clients write and read one setting of a queue. Their network holds back some writes for up
 * to 30 s, while the client repeats the call and goes on. Leaders crash or are cut off meanwhile.
 * Only one client writes, because a repeat may overwrite the concurrent write of another client
 * (docs/decisions/cluster.md#requests-that-arrive-late).
 */
import { QuorateClient } from '../../../src/client/index.ts';
import type { WriteStamp } from '../../../src/protocol/late-write-headers.ts';
import type { Transport } from '../../../src/protocol/transport.ts';
import t from '../../support/exact-tap.ts';
import { type Call, check, type Model } from '../../support/linearizability/linearizable.ts';
import { Scenario } from '../story.ts';

t.setTimeout(0);

const FIRST_SEED = Number(process.env['FIRST_SEED'] ?? 1);
const SEEDS = Number(process.env['LATE_SEEDS'] ?? 4);
const WRITES = 25;
const MAX_DELAY_MS = 30_000;

/** An input is the value to write, or `read`. The output is the value after the operation. */
type Input = number | 'read';
const REGISTER: Model<number, Input, number> = {
  initial: 1,
  key: String,
  step(value, input, output) {
    if (input !== 'read') return input;
    return output === value ? value : undefined;
  },
};

/** `removed` overwrites a part of each stamp, to show that the check notices the lack. */
function delayWrites(
  { world, random }: Scenario,
  port: Transport,
  removed: Partial<WriteStamp>,
): Transport {
  return {
    watch: (...request) => port.watch(...request),
    close: () => port.close(),
    async call(address, name, input, options) {
      const stamp = options.stamp && { ...options.stamp, ...removed };
      const send = () => port.call(address, name, input, { ...options, stamp });
      if (name !== 'updateQueue' || random.chance(0.6)) return send();

      void world.scheduler.sleep(random.real(0, MAX_DELAY_MS)).then(send);
      await world.scheduler.sleep(random.real(0, 1000));
      return { kind: 'unreachable', sent: true, reason: 'the request is held back' };
    },
  };
}

async function replaceLeader(scenario: Scenario): Promise<void> {
  const { world, random } = scenario;
  const leader = await scenario.until('a leader', () => scenario.leader);
  const crashes = random.chance(0.5);

  if (crashes) world.crashManager(leader);
  else for (const other of world.managers) world.network.cutBoth(leader.endpoint, other.endpoint);
  await world.scheduler.sleep(3000);

  if (crashes) world.startManager(leader);
  else world.network.heal();
}

function isLinearizable(seed: number, removed: Partial<WriteStamp> = {}): Promise<boolean> {
  const scenario = new Scenario('late requests', seed, { managers: 3, workers: 0 });
  const { world, random } = scenario;
  const { scheduler } = world;
  const history: Call<Input, number>[] = [];
  let isOver = false;

  const connect = (managers: readonly string[]) => {
    const process = world.newProcess('client');
    const transport = delayWrites(scenario, world.callPort(process, 'client'), removed);
    return new QuorateClient({ managers, transport, clock: process.clock, random });
  };

  const operate = async ({ queues }: QuorateClient, input: Input): Promise<void> => {
    const start = scheduler.nowMs;
    const queue = await (input === 'read'
      ? queues.get('q')
      : queues.update('q', { concurrency: input }));
    history.push({
      input,
      output: Number(queue.settings.concurrency),
      start,
      end: scheduler.nowMs,
    });
  };

  const repeat = async (pauseMs: number, act: () => Promise<void>): Promise<void> => {
    while (!isOver) await scheduler.sleep(pauseMs).then(act);
  };

  return scenario.run(async () => {
    await scenario.until('a leader', () => scenario.leader);
    const addresses = world.managers.map(({ config }) => config.at.api);
    const [writer, reader] = [connect(addresses), connect(addresses)];
    await operate(writer, REGISTER.initial);

    const write = async (): Promise<void> => {
      for (let value = 2; value <= WRITES; value++) {
        // Like a command, a new client with one address has to protect its very first call.
        await operate(random.chance(0.5) ? writer : connect([random.pick(addresses)]), value);
        await scheduler.sleep(random.real(1, 1000));
      }
      await scheduler.sleep(MAX_DELAY_MS);
      isOver = true;
    };
    await Promise.all([
      write(),
      repeat(200, () => operate(reader, 'read')),
      repeat(10_000, () => replaceLeader(scenario)),
    ]);
    return check(history, REGISTER).linearizable;
  });
}

t.test('a request that arrives late undoes no acknowledged call', async (t) => {
  for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++)
    t.ok(await isLinearizable(seed), `FIRST_SEED=${seed} LATE_SEEDS=1`);
});

for (const part of ['term', 'call'] as const) {
  void t.test(`the check fails if writes do not name their ${part}`, async (t) => {
    let isCaught = false;
    for (let seed = 1; seed <= 20 && !isCaught; seed++)
      isCaught = !(await isLinearizable(seed, { [part]: null }));
    t.ok(isCaught);
  });
}
