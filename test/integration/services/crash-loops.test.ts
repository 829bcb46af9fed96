/** Which failures of instances count towards the alert `serviceCrashLooping`. */
import t from '../../support/exact-tap.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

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

async function failThreeTimes(fault: Fault) {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('web', {});
  for (let count = 0; count < 3; count++) {
    await fault(cluster);
    await cluster.elapse(20_000);
  }

  const { failures } = await cluster.get('web');
  const { alerts } = await cluster.call('getAlerts');
  return { causes: failures.map(({ cause }) => cause), codes: alerts.map(({ code }) => code) };
}

t.test("a crash counts even if the program's error resembles a message of ours", async (t) => {
  t.same(await failThreeTimes(crashWith('node redis-2 was lost')), {
    causes: ['crash', 'crash', 'crash'],
    codes: ['serviceCrashLooping'],
  });
});

t.test('instances that end with their worker count only against the node', async (t) => {
  t.same(await failThreeTimes(restartWorker), {
    causes: ['lost', 'lost', 'lost'],
    codes: ['nodeCrashLooping'],
  });
});
