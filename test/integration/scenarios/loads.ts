/**
 * The loads under which each scenario is played again. A load may delay work, but not change it.
 *
 * Every task must end, and each bound still holds, except for figures named `...Seconds`. A
 * program that counts something at its end calls `finish` first. In `under`, a scenario gives other
 * bounds for a load, including bounds for times, or says why that load has no meaning.
 */
import type { Application, WorkerOptions } from './scenario.ts';

/** Runs before each worker starts, and returns the options that the worker gets. */
type Prepare = (app: Application, options: WorkerOptions) => Promise<WorkerOptions>;

export const BACKLOG_QUEUE = 'backlog';
export const STARTS_AT = Date.parse('2027-01-04T00:00:00Z');
const DEFAULT_SLOTS = 10;

const useOneSlot: Prepare = async (_, options) => ({
  ...options,
  capacity: { ...options.capacity, slots: 1 },
});

/**
 * Another queue wants every slot, for ever: each of its tasks submits a successor. They take about a
 * second at first, and later up to about an hour, so that a day needs only hundreds of them.
 */
const addBacklog: Prepare = async ({ cluster, client }, options) => {
  const count = 2 * (options.capacity?.slots ?? DEFAULT_SLOTS);
  await Promise.all(
    Array.from({ length: count }, (_, n) => client.submit(BACKLOG_QUEUE, 0.5 + ((n * 0.37) % 1))),
  );
  const work = async (size: number) => {
    const usualMs = Math.min(Math.max(1000, (cluster.now() - STARTS_AT) / 2), 3_600_000);
    await cluster.sleep(Math.ceil(size * usualMs));
    await client.submit(BACKLOG_QUEUE, size);
  };
  return { ...options, handlers: { ...options.handlers, [BACKLOG_QUEUE]: work } };
};

/** A queue that has a rate limit of its own keeps it. */
const limitRate: Prepare = async ({ client }, options) => {
  for (const name of Object.keys(options.handlers)) {
    const { settings } = await client.queues.update(name, {});
    if (settings.rateLimit === null)
      await client.queues.update(name, { rateLimit: { max: 5, per: '1s' } });
  }
  return options;
};

export const LOADS = {
  oneSlot: { title: 'on one slot', prepare: useOneSlot },
  backlog: { title: 'beside a backlog', prepare: addBacklog },
  rateLimit: { title: 'under a rate limit', prepare: limitRate },
} as const;

export type Load = keyof typeof LOADS;
