/*
 * The routes for managers and for the cluster as a whole. `where` says which manager responds, and
 * `scoped` how a token that is limited to queues is treated (route.ts).
 */

import {
  ADMIN,
  CLUSTER_OPERATE,
  CLUSTER_READ,
  LEADER_READ,
  MANAGER,
  PUBLIC,
  READ,
  type Route,
} from './route.ts';

export const clusterRoutes = {
  getLeader: {
    ...PUBLIC,
    path: '/v1/leader',
    // This request never waits in an overloaded manager, because a delay would look like a failure.
    admission: 'immediate',
    summary: 'Get the current leader, as far as this manager knows',
  },
  getManager: {
    ...PUBLIC,
    path: '/v1/manager',
    summary: 'Get the identity of this manager and of its cluster',
  },
  listManagers: {
    ...LEADER_READ,
    path: '/v1/managers',
    scoped: 'allow',
    summary: 'List the managers of the cluster, as the leader knows them',
  },
  joinCluster: {
    ...MANAGER,
    method: 'POST',
    path: '/v1/managers',
    summary: 'A new manager joins the cluster',
  },
  removeManager: {
    ...ADMIN,
    method: 'DELETE',
    path: '/v1/managers/:id',
    summary: "Remove a manager from the cluster for good. The manager's data stays on its disk",
  },
  promoteManager: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/managers/:id/promote',
    summary: 'Turn a learner into a follower, so that it votes',
  },
  demoteManager: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/managers/:id/demote',
    summary: 'Turn a manager into a learner, which does not vote until it is promoted',
  },
  moveManager: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/managers/:id/address',
    summary: 'Change the addresses of a manager',
  },
  transferLeadership: {
    ...CLUSTER_OPERATE,
    method: 'POST',
    path: '/v1/managers/:id/transfer',
    summary: 'Hand leadership to this manager',
  },
  okToStopManager: {
    ...CLUSTER_READ,
    path: '/v1/managers/:id/ok-to-stop',
    summary: 'Check whether the cluster would keep working if this manager stopped now',
  },
  startVerification: {
    ...CLUSTER_OPERATE,
    method: 'POST',
    path: '/v1/verifications',
    summary:
      'Make all managers hash their state at the same revision, and compare the hashes. The response comes at once, so poll the verification until it is `done`',
  },
  getVerification: {
    ...CLUSTER_READ,
    path: '/v1/verifications/:id',
    summary:
      'The digests that a verification has collected so far, and their outcome. The id of a verification is the revision that it compares',
  },
  getSettings: {
    ...CLUSTER_READ,
    path: '/v1/settings',
    summary: 'The settings of the cluster, and the size of its state',
  },
  updateSettings: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/settings',
    summary: 'Change the settings of the cluster. Lowering a limit does not delete anything',
  },
  finishUpgrade: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/upgrade/finish',
    summary:
      'Activate the newest cluster version that all managers support. After this, you cannot go back to the previous release',
  },
  getCluster: {
    ...READ,
    path: '/v1/cluster',
    where: 'local',
    summary: 'The cluster as this manager sees it',
  },
  getAlerts: {
    ...READ,
    path: '/v1/alerts',
    where: 'local',
    summary:
      'The problems that need attention, as this manager sees them. The leader has the most complete list',
  },
  getOverview: {
    ...LEADER_READ,
    path: '/v1/overview',
    internal: true,
    summary:
      'The data for the first page of the dashboard: managers, nodes and their tasks, and how many tasks ended in the last hour. The data can be up to a second old',
  },
  getThroughput: {
    ...LEADER_READ,
    path: '/v1/throughput',
    internal: true,
    summary:
      'How many tasks finished in each interval of a range (default 1h), in all queues or in one',
  },
  getUsage: {
    ...LEADER_READ,
    path: '/v1/usage',
    summary:
      'The CPU and memory of running tasks next to their limits, and the sums for each service. Workers measure them about every five seconds',
  },
  listTargets: {
    method: 'GET',
    path: '/v1/prometheus/targets',
    where: 'leader',
    role: 'metrics',
    scoped: 'deny',
    summary:
      'The targets for http_sd_configs of Prometheus. Responds with 503 while there is no leader, so that Prometheus keeps the targets that it has',
  },
  getBackup: {
    method: 'GET',
    path: '/v1/backup',
    where: 'local',
    role: 'admin',
    scoped: 'deny',
    stream: true,
    summary:
      'Download a backup of the cluster as one compressed file with checksums. With `id`, download that backup from the store instead, still encrypted. Any manager can serve the backup',
  },
} as const satisfies Record<string, Route>;
