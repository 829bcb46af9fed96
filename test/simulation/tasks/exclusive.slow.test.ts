/**
 * Each way in which an exclusive attempt can lose its lease while its program still runs.
 *
 * The checker `world.exclusive` watches the simulated programs. `story.run` rejects as soon as two
 * of them overlap, so every test asserts that too.
 */

import type { ApiHandlers } from '../../../src/manager/api/api.ts';
import t from '../../support/exact-tap.ts';
import { Scenario } from '../story.ts';
import type { Planted, SimManager } from '../world/box.ts';
import type { SimWorker } from '../world/workers.ts';
import { exclusiveProgram } from './programs.ts';

t.setTimeout(0);

const CONTEXT = { forwarded: false, caller: null, signal: new AbortController().signal };
/** Longer than the lease of a node, so that a plain task would overlap. */
const LEASE_MS = 20_000;
/** Runs for an hour, so it never ends by itself. */
const PROGRAM = exclusiveProgram('key', 3_600_000, LEASE_MS);

class Story extends Scenario {
  // `planted` puts a deliberate bug into the managers.
  constructor(seed: number, planted: Planted = {}) {
    // Clocks drift, but none is `hurried` to double speed.
    const plan = { managers: 3, workers: 2, exclusive: true, hurried: null, clockDrift: 0.04 };
    super('exclusive', seed, plan, planted);
  }

  async call(route: keyof ApiHandlers, input: object): Promise<void> {
    const { server } = await this.until('a leader', () => this.leader);
    await server.handlers?.[route](
      { params: {}, query: {}, body: null, ...input } as never,
      CONTEXT,
    );
  }

  /** Resolves to the worker that runs the first attempt. */
  async start(submit: () => Promise<void>): Promise<SimWorker> {
    const { workers, exclusive, scheduler } = this.world;
    await this.until('the nodes', () => this.leader?.replica?.state.nodes.size === workers.length);

    await submit();
    const { nodeId } = await this.until('the first attempt', () => [...exclusive.running][0]);
    await scheduler.sleep(this.random.real(100, 5000));
    return workers.find((worker) => worker.nodeId === nodeId) as SimWorker;
  }

  submit(options: object = {}): Promise<void> {
    return this.call('submitTask', { body: { id: 'a', ...PROGRAM, ...options } });
  }

  cutOff({ nodeId }: SimWorker): void {
    for (const { endpoint } of this.world.managers) this.world.network.cutBoth(nodeId, endpoint);
  }

  /** Leaves the worker with a leader that is cut off from everything else. */
  strandWithLeader(worker: SimWorker): void {
    const { network, managers, workers } = this.world;
    const { endpoint } = this.leader as SimManager;
    for (const other of managers.filter((manager) => manager.endpoint !== endpoint))
      for (const end of [endpoint, worker.nodeId]) network.cutBoth(end, other.endpoint);
    for (const other of workers) if (other !== worker) network.cutBoth(other.nodeId, endpoint);
  }

  /** Waits until programs have been started `count` times in all. */
  untilRuns(count: number): Promise<true> {
    return this.until(`start ${count}`, () => this.world.exclusive.stats.runs === count);
  }
}

const FAULTS: Record<string, (story: Story, worker: SimWorker) => unknown> = {
  'its worker is cut off': (story, worker) => story.cutOff(worker),
  'its worker is frozen': (_, worker) => worker.process?.pause(),
  'its worker stays with a deposed leader': (story, worker) => story.strandWithLeader(worker),
  'its worker is killed, and registers again'(_, worker) {
    worker.crash();
    worker.start();
  },
  'its node is removed': (story, { nodeId }) => story.removeNode(nodeId),
  async 'its node is removed, and then the leader dies'(story, worker) {
    worker.process?.pause();
    await story.removeNode(worker.nodeId);
    story.world.crashManager(story.leader as SimManager);
  },
  async 'its node is removed, and the date jumps while all managers are down'(story, worker) {
    worker.process?.pause();
    await story.removeNode(worker.nodeId);
    for (const manager of story.world.managers) story.world.crashManager(manager);
    story.world.weekend();
    for (const manager of story.world.managers) story.world.startManager(manager);
  },
  async 'it is cancelled by force, and retried'(story, worker) {
    worker.process?.pause();
    await story.call('cancelTask', { params: { id: 'a' }, body: { force: true } });
    await story.until('the cancel', () => story.task('a') === undefined);
    await story.call('retryTask', { params: { id: 'a' } });
  },
};

for (const [index, [name, fault]] of Object.entries(FAULTS).entries())
  t.test(`the next attempt starts, and only after the first, if ${name}`, async (t) => {
    const story = new Story(index + 1);
    await story.run(async () => {
      const worker = await story.start(() => story.submit({ stopTimeout: '1h' }));
      await fault(story, worker);
      await story.untilRuns(2);
    });

    t.equal(story.world.exclusive.running.size, 1);
  });

t.test('a task that fails with its node keeps its key and its place in limits', async (t) => {
  const limits = { concurrency: 1 };
  for (const options of [{ unique: { key: 'key', onConflict: 'coalesce' } }, { queue: 'serial' }]) {
    const story = new Story(1);
    await story.run(async () => {
      const worker = await story.start(() => story.submit({ ...options, maxAttempts: 1 }));
      await story.call('upsertQueue', { params: { id: 'serial' }, body: limits });

      worker.process?.pause();
      await story.submit({ ...options, id: 'b' });
      await story.untilRuns(2);
    });

    t.match([...story.world.exclusive.running], [{ taskId: 'b' }]);
  }
});

t.test('the runs of a schedule do not overlap, unless it allows that', async (t) => {
  for (const overlap of ['skip', 'replace']) {
    const story = new Story(2);
    const body = { id: 's', every: '8s', overlap, task: { ...PROGRAM, maxAttempts: 1 } };
    await story.run(async () => {
      const worker = await story.start(() => story.call('upsertSchedule', { body }));
      worker.process?.pause();
      await story.untilRuns(2);
    });

    t.equal(story.world.exclusive.stats.killed, 1, overlap);
  }
});

t.test('an attempt outlives failovers, but not the quorum', async (t) => {
  const story = new Story(3);
  const { world } = story;
  await story.run(async () => {
    await story.start(() => story.submit({ leaseDuration: '10s' }));

    // Three failovers leave the first run alone.
    for (let failovers = 0; failovers < 3; failovers++) {
      const leader = story.leader as SimManager;
      world.crashManager(leader);
      await world.scheduler.sleep(5000);
      world.startManager(leader);
      await world.scheduler.sleep(5000);
    }
    t.same([world.exclusive.stats.runs, world.exclusive.running.size], [1, 1]);

    // Without a quorum, the lease cannot be renewed.
    for (const manager of world.managers) if (manager !== story.leader) world.crashManager(manager);
    await story.until('the end of the attempt', () => world.exclusive.running.size === 0);

    world.heal();
    await story.untilRuns(2);
    t.match(story.task('a')?.status, {
      lostAttempts: 1,
      attempts: [{ outcome: 'lost', reason: /lease/ }, { attempt: 2 }],
    });
  });
});

t.test('a leader without its quorum renews no lease', async (t) => {
  const story = new Story(4);
  await story.run(async () => {
    const worker = await story.start(() => story.submit());
    story.strandWithLeader(worker);

    const body = { attempts: [{ taskId: 'a', epoch: story.task('a')?.status.epoch }] };
    const renewal = story.call('renewLeases', { params: { id: worker.nodeId }, body });
    t.equal(await renewal.catch(({ code }) => code), 'noLeader');
  });
});

t.test('the checker catches a leader that renews revoked leases', async (t) => {
  const story = new Story(3, {
    handlers: (inner) => ({
      ...inner,
      renewLeases: async ({ body }) => ({ renewed: body.attempts.map(({ epoch }) => epoch) }),
    }),
  });

  const play = async (): Promise<void> => {
    const worker = await story.start(() => story.submit({ stopTimeout: '1h' }));
    await story.call('drainNode', { params: { id: worker.nodeId } });
    await story.call('cancelTask', { params: { id: 'a' }, body: { force: true } });
    await story.submit({ id: 'b', delay: '30s' });
    await story.untilRuns(2);
  };

  await t.rejects(story.run(play), /starts epoch \d+ of b while epoch \d+ of a runs/);
});
