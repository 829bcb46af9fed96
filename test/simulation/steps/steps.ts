import { type QuorateClient, QuorateError } from '../../../src/client/index.ts';
import { sleep } from '../../../src/shared/clock.ts';
import type { HandlerContext, Handlers } from '../../../src/worker/index.ts';
import type { SimRandom } from '../../support/simulated/random.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import type { World } from '../world/world.ts';

const EXPECTED_ERRORS = /^(taskNotFound|taskFinished|taskNotFinished|retryRejected)$/;

interface FlowInput {
  /** How long the body of each step takes. It ignores its signal. */
  readonly ms: number;
  /** How many levels of children it has. */
  readonly depth: number;
  readonly signalTimeout: number;
}

/** A handler that uses steps and every kind of wait, and reports the runs of its steps. */
export function createStepHandlers(world: World, { clock }: Process): Handlers {
  const check = (call: () => void): void => {
    try {
      call();
    } catch (error) {
      // Throwing into the worker would only fail the attempt.
      world.scheduler.breakWith(error);
    }
  };

  async function flow(input: FlowInput, context: HandlerContext): Promise<number> {
    const { taskId, epoch } = context;
    const { steps } = world.oracle;
    const step = async (name: string): Promise<void> => {
      const value = await context.step(name, async () => {
        check(() => steps.started(taskId, name, epoch));
        await sleep(clock, input.ms);
        return epoch;
      });
      check(() => steps.returned(taskId, name, value));
    };

    await step('first');
    await Promise.all([step('left'), context.sleep('nap', 4 * input.ms), step('right')]);
    const child = { name: 'flow', input: { ...input, depth: input.depth - 1, signalTimeout: 1 } };
    // The children or the signal may fail, and the handler goes on.
    await Promise.allSettled([
      context.runChildren('children', input.depth === 0 ? [] : [child, child]),
      context.waitForSignal('go', { timeout: input.signalTimeout }),
    ]);
    await step('last');
    return epoch;
  }

  return { flow };
}

/** Submits such handlers, and signals, cancels and retries them. */
export class StepWorkload {
  readonly #name: string;
  readonly #client: QuorateClient;
  readonly #random: SimRandom;
  #count = 0;

  constructor(name: string, client: QuorateClient, random: SimRandom) {
    this.#name = name;
    this.#client = client;
    this.#random = random;
  }

  async operate(): Promise<void> {
    try {
      await this.#operate();
    } catch (error) {
      if (!(error instanceof QuorateError && EXPECTED_ERRORS.test(error.code))) throw error;
    }
  }

  async #operate(): Promise<unknown> {
    const [client, random] = [this.#client, this.#random];
    const recent = `flow-${this.#name}-${this.#count - random.between(0, 2)}`;
    const action = random.weighted({ submit: 3, signal: 5, restart: 4, cancel: 1 });
    if (action === 'signal') return client.signal(recent, 'go', this.#count);
    if (action === 'cancel') return client.cancel(recent);

    if (action === 'submit') {
      const input: FlowInput = {
        ms: random.pick([1, 100, 400]),
        depth: random.pick([0, 0, 0, 0, 1, 1, 1, 2]),
        signalTimeout: random.pick([200, 5000]),
      };
      const id = `flow-${this.#name}-${++this.#count}`;
      await client.submit({ id, run: { type: 'handler', name: 'flow', input } });
      if (input.ms > 1) return;

      // Its steps are quick, so one of its writes is probably on its way when the cancel arrives.
      for (let reads = 0; reads < 10; reads++)
        if ((await client.getTask(id)).state === 'running') break;
      return this.#restart(id);
    }
    return this.#restart(recent);
  }

  async #restart(id: string): Promise<void> {
    await this.#client.cancel(id, { force: true });
    await this.#client.retry(id);
  }
}
