/**
 * A new cluster leaves version 1 before it assigns a task.
 *
 * The cluster version says which features all managers support. FIRST_VERSION (1) is that of an
 * empty state, and OLDEST_VERSION is the oldest that this release runs. A controller in the leader
 * *raises* the version.
 */
import { createState } from '../../../../src/cluster/state/state.js';
import { PlacementController } from '../../../../src/manager/leadership/controllers/placement.js';
import { versionController } from '../../../../src/manager/leadership/controllers/version.js';
import { revision } from '../../../../src/model/ids.js';
import {
  FIRST_VERSION,
  getNewestVersion,
  OLDEST_VERSION,
  VERSIONS,
} from '../../../../src/model/versions.js';
import { silentLogger } from '../../../../src/shared/logger.js';
import t from '../../../exact-tap.js';
import { packageRoot } from '../../../support/package-root.js';
import { gpuNode, loadBuild, ReplayCluster } from '../../../support/scheduler/cluster.js';
import { VirtualCluster } from '../helpers.js';

const NEWEST = getNewestVersion(VERSIONS);

for (const [peerVersion, expected] of [
  [NEWEST, NEWEST],
  // The peer has not reported its version yet.
  [null, NEWEST],
  [5, 5],
  // The peer's version is older than OLDEST_VERSION.
  [3, OLDEST_VERSION.number],
])
  t.test(
    `with a peer that knows version ${peerVersion}, the cluster takes ${expected}`,
    async (t) => {
      const versionsKnown = () => [{ version: NEWEST }, { version: peerVersion }];
      const host = { versions: VERSIONS, logger: silentLogger, versionsKnown };
      // An earlier leader has committed a request, but not its raise.
      const state = { ...createState(), revision: revision(2) };

      const decisions = versionController({ host } as never).reconcile(state, {
        monotonic: 0,
        cluster: 0,
      });
      t.match([...decisions], [{ commands: [{ type: 'setVersion', number: expected }] }]);
    },
  );

t.test('without the version controller, a new cluster takes the oldest version', async (t) => {
  const sim = await VirtualCluster.open({ disabledControllers: ['version'] });
  await sim.wait(sim.leader.replica.propose([{ type: 'tick' }], 1));
  t.same(sim.leader.replica.state.version, OLDEST_VERSION);
});

t.test('if the first raise is late, a task waits for it', async (t) => {
  const cluster = new ReplayCluster(await loadBuild(packageRoot()));
  const { state } = cluster;

  // Only the controller below may place tasks.
  cluster.scheduler?.detach();
  cluster.register('node', gpuNode(0));
  cluster.submit('task');

  const watches = new Map([['node', 'connected']]);
  const context = { host: { state }, watches, diskLevel: 'ample', stats: { planned: 0 } };
  const placement = new PlacementController(context as never, () => {});
  const decideAt = (ms: number) => [...placement.reconcile(state, { monotonic: ms, cluster: ms })];

  state.version = FIRST_VERSION;
  t.same(decideAt(1000), []);

  state.version = OLDEST_VERSION;
  t.match(decideAt(2000), [{ commands: [{ type: 'assign' }] }]);
});
