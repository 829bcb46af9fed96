import { EVENT_LOG_KEY } from '../../../src/cluster/codec/records.ts';
import type { StateDigest } from '../../../src/manager/peers/transport.ts';
import type { Replica } from '../../../src/manager/replica/replica.ts';
import type { Storage } from '../../../storage/storage.ts';
import { fail } from '../../support/simulated/failure.ts';
import type { SimManager } from '../world/box.ts';
import type { World } from '../world/world.ts';
import { getDifference } from './difference.ts';
import { DiskDigest, digestOfState } from './oracle.ts';

/** Checks that a manager's state equals the oracle's state at the same revision. */
export function checkState(
  { oracle, stats }: World,
  { endpoint }: SimManager,
  replica: Replica,
): void {
  const { revision } = replica.state;
  const expected = oracle.digestsAt(revision);
  if (expected === undefined || revision === 0) return;

  stats.stateDigests++;
  const own = digestOfState(replica.state);
  if (own !== expected.live)
    fail(
      'replicas agree',
      `${endpoint} at revision ${revision} has state ${own}; the committed log gives ${expected.live}: ${getDifference(replica.state, oracle.state)}`,
    );
}

/**
 * Checks that the disk after a restart holds the state at its applied index, including finished
 * tasks.
 */
export async function checkDisk(
  { oracle, stats }: World,
  { endpoint }: SimManager,
  storage: Storage,
): Promise<void> {
  const applied = storage.recovered.applied.index;
  const expected = oracle.digestsAt(applied);
  if (expected === undefined) return;

  const digest = new DiskDigest();
  // Scan in reverse, so that the meta record comes before the records of finished tasks.
  for await (const [key, value] of storage.scanState({
    gte: '\u0000',
    lt: '~',
    limit: 0x7fff_ffff,
    reverse: true,
  })) {
    digest.add(key, value);
    if (key === EVENT_LOG_KEY) digest.addExpired(value, oracle);
  }

  stats.diskDigests++;
  if (digest.text !== expected.all)
    fail(
      'disk',
      `${endpoint} after a restart holds the state ${digest.text} at applied index ${applied}; the committed log gives ${expected.all}`,
    );
}

/** Checks that the managers' own verification raises no false alarm. */
export class DigestChecker {
  readonly #first = new Map<number, StateDigest>();
  readonly #seen = new WeakSet<StateDigest>();

  /** Also compares digests that never reach another manager. */
  observe({ stats }: World, { endpoint }: SimManager, { verifier }: Replica): void {
    for (const digest of verifier.report.digests) {
      if (this.#seen.has(digest)) continue;
      this.#seen.add(digest);
      const first = this.#first.get(digest.revision);
      if (first === undefined) this.#first.set(digest.revision, digest);
      else if (first.hash === digest.hash) stats.digestsConfirmed++;
      else
        fail(
          'replicas agree',
          `${endpoint} has the digest ${JSON.stringify(digest)}, another manager ${JSON.stringify(first)}`,
        );
    }

    if (verifier.divergence !== null || verifier.hasMismatch)
      fail(
        'replicas agree',
        `${endpoint} reports: ${JSON.stringify({ diverged: verifier.listDiverged(), hasMismatch: verifier.hasMismatch })}`,
      );
  }
}
