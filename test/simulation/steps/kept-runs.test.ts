/**
 * Each story runs twice, on workers that continue kept runs and on workers that always replay. The
 * handler and the client must see the same in both, apart from how often the handler is called.
 */
import { QuorateClient } from '../../../src/client/index.ts';
import type { HandlerContext } from '../../../src/worker/index.ts';
import { NonRetryableError } from '../../../src/worker/index.ts';
import t from '../../support/exact-tap.ts';
import { fill } from '../../support/worker/kept-runs.ts';
import { Scenario } from '../story.ts';

type Order = 'work' | 'end' | 'throw' | 'fail' | 'hang' | 'branch';

/** A cluster with one task, `chat`, which carries out one order for each signal. */
class Story {
  calls = 0;
  /** What the steps and undos have seen. */
  readonly effects: string[] = [];
  readonly scenario: Scenario;
  readonly client: QuorateClient;

  constructor(keepsRuns: boolean) {
    this.scenario = new Scenario('kept runs', 1, {
      managers: 3,
      workers: 2,
      hurried: null,
      maxFinishedTasks: 100,
      keepsRuns,
      handlers: () => ({
        chat: (name: string, context: HandlerContext) => this.#chat(name, context),
        echo: (input: unknown) => input,
      }),
    });
    const { world, random } = this.scenario;
    const process = world.newProcess('c1');
    this.client = new QuorateClient({
      managers: world.addresses,
      transport: world.callPort(process, process.name),
      clock: process.clock,
      random: random.fork('client'),
      tryTimeout: 1000,
    });
  }

  async #chat(name: string, context: HandlerContext): Promise<number> {
    const { step, sleep, waitForSignal, runChildren, attempt, priority } = context;
    this.calls++;
    await fill(context);

    for (let round = 0; ; round++) {
      const order = await waitForSignal<Order>('order');
      context.progress(null, `round ${round}`);
      await context.setCheckpoint('last', [round, context.getCheckpoint('last') ?? null]);
      if (order === 'end') return round;
      if (order === 'fail') throw new NonRetryableError('refused');
      if (order === 'throw' && attempt === 1) throw new Error('once');
      if (order === 'branch') {
        const children = runChildren(`child ${round}`, [{ name: 'echo', input: 'child' }]);
        const all = [sleep(`long ${round}`, 3000), children, sleep(`short ${round}`, 2000)];
        const winner = await Promise.race(all);
        await Promise.all(all);
        await step(`winner ${round}`, () => this.effects.push(`${winner} has won`));
      }

      const undo = () => this.effects.push(`undo ${round}`);
      await step(
        `work ${round}`,
        async ({ signal, emit, idempotencyKey, attempt: tries }) => {
          const isCurrent = context.epoch === this.status?.epoch && !signal.aborted;
          const last = context.getCheckpoint('last');
          this.effects.push(
            [name, idempotencyKey, attempt, tries, priority, isCurrent, last].join(' '),
          );
          emit(round);
          if (order === 'hang' && tries === 1)
            await new Promise((_, reject) => signal.addEventListener('abort', reject));
        },
        { undo },
      );
    }
  }

  get status() {
    return this.scenario.task('chat')?.status;
  }

  get worker() {
    const nodeId = this.status?.attempts.at(-1)?.nodeId;
    return this.scenario.world.workers.find((worker) => worker.nodeId === nodeId)!;
  }

  async submit(name = 'first'): Promise<void> {
    const options = { id: 'chat', maxAttempts: 2, timeout: '5s', backoff: { delay: 20 } };
    await this.client.submit('chat', name, options);
    await this.settle();
  }

  /** Waits until the task has ended, or waits for its next order. */
  async settle(): Promise<void> {
    await this.scenario.until('the task rests', () => {
      const state = this.scenario.leader?.replica?.state;
      const waits = state?.histories.listWaits('chat' as never) ?? [];
      const awaitsOrder = this.status?.suspension != null && waits[0]?.kind === 'wait';
      return state !== undefined && (this.status === undefined || awaitsOrder);
    });
  }

  async order(order: Order): Promise<void> {
    await this.client.signal('chat', 'order', order);
    await this.settle();
  }

  async describe() {
    const { state, result, attempts, progress } = await this.client.getTask('chat');
    const chunks: unknown[] = [];
    for await (const event of this.client.stream('chat')) chunks.push(event);
    const outcomes = attempts.map(({ outcome }) => outcome);
    const { effects } = this;
    return { state, value: result?.value, outcomes, progress, effects, chunks: chunks.length };
  }
}

/** `calls` is how often the handler is called if runs are kept. */
function compare(
  name: string,
  calls: number,
  state: string,
  play: (story: Story) => Promise<void>,
) {
  t.test(name, async (t) => {
    const [kept, replayed] = [new Story(true), new Story(false)];
    const seen = [];
    for (const story of [kept, replayed]) {
      const { scenario } = story;
      const tell = async () => {
        await scenario.until('the nodes', () => scenario.leader?.replica?.state.nodes.size === 2);
        await story.submit();
        await story.order('work');
        await play(story);
        if (story.status !== undefined) await story.order('work');
        if (story.status !== undefined) await story.order('end');
        return story.describe();
      };
      seen.push(await scenario.run(tell));
    }

    t.same(seen[0], seen[1]);
    t.same([kept.calls, seen[0]?.state], [calls, state]);
    t.ok(replayed.calls > kept.calls);
    t.notMatch(kept.effects.join(), /false/, 'each step has the current epoch and a live signal');
  });
}

compare('a handler is called once for all of its waits', 1, 'succeeded', async () => {});

compare('parallel waits and children', 1, 'succeeded', (story) => story.order('branch'));

compare('a step that times out', 2, 'succeeded', (story) => story.order('hang'));

compare('each attempt has the whole timeout', 1, 'succeeded', (story) =>
  story.scenario.world.scheduler.sleep(20_000),
);

compare('a run that is over a minute old, and may hold an expired token', 2, 'succeeded', (story) =>
  story.scenario.world.scheduler.sleep(60_000),
);

compare('a failed attempt', 2, 'succeeded', (story) => story.order('throw'));

compare('a failure that is undone', 2, 'failed', (story) => story.order('fail'));

compare('a cancel that is undone', 3, 'cancelled', async (story) => {
  await story.client.cancel('chat');
  await story.scenario.until('the end', () => story.status === undefined);
});

compare('a forced cancel and a retry', 1, 'succeeded', async (story) => {
  await story.client.cancel('chat', { force: true });
  await story.client.retry('chat');
  await story.settle();
});

compare('a fresh retry', 3, 'succeeded', async (story) => {
  await story.order('fail');
  await story.client.retry('chat', { fresh: true });
  await story.settle();
});

compare('a new task with the same id', 2, 'succeeded', async (story) => {
  await story.client.cancel('chat', { force: true });
  await story.client.deleteTask('chat');
  // The id stays taken for the retry window.
  await story.scenario.world.scheduler.sleep(10_000);
  await story.submit('second');
});

compare('a paused queue', 1, 'succeeded', async (story) => {
  await story.client.queues.pause('chat');
  await story.client.signal('chat', 'order', 'work');
  await story.scenario.world.scheduler.sleep(3000);
  story.effects.push(`resumed in the state ${story.status?.state}`);
  await story.client.queues.resume('chat');
  await story.settle();
});

compare('a new priority', 2, 'succeeded', async (story) => {
  await story.client.updateTask('chat', { priority: 3 });
});

compare('a drain, another worker, and the way back', 3, 'succeeded', async (story) => {
  const { nodes } = story.client;
  const home = story.worker.nodeId;
  await nodes.drain(home);
  await story.order('work');
  await nodes.undrain(home);
  await nodes.drain(story.worker.nodeId);
});

compare('a deploy of the worker', 2, 'succeeded', async (story) => {
  const { worker } = story;
  await new Promise<void>((stopped) => worker.stop({ drainMs: 0, graceMs: 100 }, stopped));
  worker.start();
});

compare('a failover', 1, 'succeeded', async ({ scenario }) => {
  scenario.world.crashManager(scenario.leader!);
  await scenario.until('the workers at a new leader', () =>
    ['w1', 'w2'].every((id) => scenario.leader?.replica?.leadership?.watches.get(id as never)),
  );
});
