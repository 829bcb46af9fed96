import type { SimRandom } from '../../support/simulated/random.js';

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
