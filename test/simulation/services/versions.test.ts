/** A story for the rules of checkers/versions.ts that random seeds reach only now and then. */
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { slow } from '../../support/slow.ts';
import { Scenario } from '../story.ts';

const CONTEXT = { forwarded: false, caller: null, signal: new AbortController().signal };

/** A simulated service whose program works (`good`) or does not exist (`missing`). */
const define = (fate: string, more: ServiceDefinition = {}): ServiceDefinition => ({
  command: ['serve', fate],
  labels: { fate },
  stopTimeout: 100,
  update: { minHealthyTime: 500, maxSurge: 0 },
  ...more,
});

slow.test(
  'a bad release beside a backlog stops nothing, and takes its dependents along',
  async (t) => {
    const scenario = new Scenario('bad release', 1, { managers: 1, workers: 1, services: true });
    const { oracle } = scenario.world;
    const call = (name: 'apply' | 'submitTask', body: object) =>
      scenario.leader?.server.handlers?.[name]({ params: {}, query: {}, body } as never, CONTEXT);

    /** Applies the chain web -> api -> db, and waits until the rollout of web has this outcome. */
    const release = async (tag: string, db: ServiceDefinition, outcome: string): Promise<void> => {
      const api = define('good', { dependsOn: ['svc-db'] });
      const web = define('good', { dependsOn: ['svc-api'], env: { TAG: tag } });
      await call('apply', { services: { 'svc-web': web, 'svc-api': api, 'svc-db': db } });
      const getState = () => oracle.state.services.byId.get('svc-web')?.rollout.state;
      await scenario.until(`release ${tag}`, () => getState() === outcome);
    };

    await scenario.run(async () => {
      const input = { ms: 600_000, fate: 'hang' } as const;
      await scenario.begin('job', input);
      await release('1', define('good'), 'complete');

      // These jobs never end, and form the backlog.
      for (let index = 0; index < 20; index++)
        await call('submitTask', {
          id: `job-${index}`,
          run: { type: 'handler', name: 'work', input },
        });

      await release('2', define('missing'), 'rolledBack');
      await release(
        '3',
        define('good', { beforeRollout: { command: ['serve', 'crash'] } }),
        'rolledBack',
      );
      await release('4', define('good', { env: { A: 'b' } }), 'complete');
    });

    // Releases 2 and 3 failed their checks. Had they stopped an instance, `run` would have
    // rejected.
    t.equal(oracle.versions.stats.preflightFailures, 2);
  },
);
