import type { SimRandom } from '../../support/simulated/random.ts';

/** Random limits that bind often, but let a backlog drain within seconds. */
export function drawQueueSettings(random: SimRandom, haste = 1) {
  const drawLimits = (scale: number) => ({
    concurrency: random.chance(0.5) ? scale * random.between(1, 2) : null,
    rateLimit: random.chance(0.5)
      ? {
          max: 3 * scale,
          per: Math.ceil(random.pick([100, 1000]) / haste),
          burst: random.between(1, 2),
        }
      : null,
  });

  return {
    ...drawLimits(2),
    perGroup: drawLimits(1),
    groupLimits: { x: drawLimits(2) },
    ordered: random.chance(0.4),
    weight: random.pick([0.5, 1, 3]),
  };
}

export const LIMITED_QUEUES = ['mail', 'video'];
/** A queue without tasks, which exists only to share its limits. */
export const SHARED_QUEUE = 'provider';

/** Usually another queue to name in `limitedBy`. Some draws would make a chain or a circle. */
export function drawLimiter(random: SimRandom, queue: string): string | null {
  const others = [...LIMITED_QUEUES, SHARED_QUEUE].filter((name) => name !== queue);
  return random.chance(queue === SHARED_QUEUE ? 0.2 : 0.8) ? random.pick(others) : null;
}
