import { CompactedError, type QuorateClient, QuorateError } from '../../../src/client/index.ts';
import { fail, SimFailure } from '../../support/simulated/failure.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import type { World } from '../world/world.ts';

/** Codes with which a stream of events may end while things are broken. */
const OUTAGE = new Set([
  'noLeader',
  'shuttingDown',
  'overloaded',
  'notBootstrapped',
  'outcomeUnknown',
]);

/**
 * Reads events from the start of the record until the run ends. Occasionally disconnects, like a
 * restarted program, and resumes after its last event.
 */
export async function readEvents(world: World, name: string, client: QuorateClient): Promise<void> {
  const { events } = world.oracle;
  const random = new SimRandom(world.plan.seed, `reader of ${name}`);
  let from: { readonly after: string } | { readonly since: number } = { since: 0 };

  for (;;) {
    if ('after' in from) events.stats.continued++;
    let left = random.between(1, 500);
    try {
      for await (const event of client.events(from)) {
        events.saw(name, event);
        from = { after: event.cursor };
        if (--left === 0) break;
      }
    } catch (error) {
      if (error instanceof SimFailure) throw error;
      if (error instanceof CompactedError) {
        // The cluster was recovered into a new timeline from a complete disk, so no event after the
        // cursor is missing.
        events.stats.compacted++;
        from = { after: error.cursor };
      } else if (!(error instanceof QuorateError) || !OUTAGE.has(error.code))
        fail('client', `${name}, which reads events, got ${String(error)}`);
    }
    await world.scheduler.sleep(random.real(0, 100));
  }
}
