/** Which failures of instances count towards the alert `serviceCrashLooping`. */
import t from '../../exact-tap.js';
import { ServiceCluster } from '../../unit/services/helpers.js';

type Fault = (cluster: ServiceCluster) => Promise<void>;

const restartWorker: Fault = (cluster) =>
  cluster.join('w1', 'a', 10, { incarnation: `w1.${cluster.nowMs}`, held: [] });

const crashWith =
  (error: string): Fault =>
  async (cluster) => {
    for (const worker of cluster.workers.values()) {
      const items = Array.from(worker.attempts.values(), ({ taskId, epoch }) => ({
        taskId,
        epoch,
        state: 'failed',
        result: { error },
      }));
      worker.attempts.clear();
      await cluster.report(worker, items);
    }
  };

/** Lets the service fail once under each of the cluster versions. */
async function fail(fault: Fault, versions: readonly number[]) {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('web', {});
  for (const number of versions) {
    await cluster.setVersion({ ...cluster.state.version, number });
    await fault(cluster);
    await cluster.elapse(20_000);
  }

  const { failures } = await cluster.get('web');
  const { alerts } = await cluster.call('getAlerts');
  return { causes: failures.map(({ cause }) => cause), codes: alerts.map(({ code }) => code) };
}

t.test("a crash counts even if the program's error resembles a message of ours", async (t) => {
  t.same(await fail(crashWith('node redis-2 was lost'), [7, 7, 7]), {
    causes: ['crash', 'crash', 'crash'],
    codes: ['serviceCrashLooping'],
  });
});

t.test('crashes from before cluster version 7 still count', async (t) => {
  t.same(await fail(crashWith('broken'), [6, 6, 7]), {
    causes: [undefined, undefined, 'crash'],
    codes: ['serviceCrashLooping'],
  });
});

t.test('instances that end with their worker count under neither version', async (t) => {
  t.match(await fail(restartWorker, [6, 6, 6]), { codes: [] });
  t.same(await fail(restartWorker, [7, 7, 7]), { causes: ['lost', 'lost', 'lost'], codes: [] });
});
