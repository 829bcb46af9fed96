/** A client of a fake cluster, whose clock moves only when the test moves it. */

import { QuorateClient } from '../../../src/client/index.ts';
import { FakeCluster } from '../../support/client/fake-cluster.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { seededRandom } from '../../support/seeded-random.ts';

export const run = { type: 'exec' as const, argv: ['true'] };

export function setUp(
  options: {
    readonly managers?: readonly string[];
    readonly requestTimeout?: number;
    readonly tryTimeout?: number;
  } = {},
) {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  const client = new QuorateClient({
    managers: cluster.addresses,
    transport: cluster.port(),
    clock,
    random: seededRandom(1),
    ...options,
  });
  return { clock, cluster, client };
}

interface Outcome<T> {
  value: T | null;
  error: (Error & { code?: string }) | null;
  done: boolean;
}

/** Tracks the outcome of a promise without awaiting it. */
export function track<T>(promise: Promise<T>): Outcome<T> {
  const outcome: Outcome<T> = { value: null, error: null, done: false };
  promise.then(
    (value) => Object.assign(outcome, { value, done: true }),
    (error) => Object.assign(outcome, { error, done: true }),
  );
  return outcome;
}
