import { waitForRollout } from '../../../../src/client/services/rollout.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';

t.test(
  'the wait for a rollout outlasts an outage, but ends when its client is closed',
  async (t) => {
    const cluster = await ServiceCluster.open(['a']);
    await cluster.apply('web', { command: ['slow'] });
    const starting = await cluster.get('web');

    let calls = 0;
    /** First an unfinished rollout, then an outage, and then the error of a closed client. */
    async function getService() {
      calls += 1;
      if (calls === 1) return starting;
      throw new QuorateError(calls === 2 ? 'noLeader' : 'shuttingDown', 'no response');
    }

    const clock = new ManualClock();
    const waiting = waitForRollout(getService, clock, { timeout: '2s' });
    await Promise.all([t.rejects(waiting, { code: 'shuttingDown' }), clock.advance(3000)]);
  },
);
