/*
 * The *spec* of a node is what its worker declares when it registers: what the node can run, and
 * which resources it has. Whenever one of these facts changes, the worker registers again.
 */

import type { Resources } from '../model/task.js';
import type { ExecutorSet } from './create-executors.js';
import type { ContainerExecutor } from './executors/docker/executor.js';
import type { WorkerIdentity } from './identity.js';
import type { MetricsServer } from './metrics.js';
import type { OfferedHandlers } from './offered-handlers.js';
import type { WorkerOptions } from './options.js';
import { describeOwnInstance, isInTemporaryInstance } from './own-instance.js';
import type { Devices } from './resources/devices.js';
import type { Secrets } from './resources/secrets.js';
import type { NodeSpec } from './session.js';
import type { Volumes } from './volumes/volumes.js';

export interface NodeFacts {
  readonly options: WorkerOptions;
  readonly identity: WorkerIdentity;
  /** A random text that differs for each start of the worker. */
  readonly startId: string;
  readonly executorSet: ExecutorSet;
  readonly containers: ContainerExecutor | null;
  readonly runsContainers: boolean;
  readonly offered: OfferedHandlers;
  readonly capacity: Resources;
  readonly devices: Devices;
  readonly secrets: Secrets | null;
  readonly volumes: Volumes;
  readonly metrics: MetricsServer | null;
  /** The address at which others can reach this node's instances, or null while it is unknown. */
  readonly address: string | null;
  readonly isPaused: boolean;
}

export function describeNode(node: NodeFacts): NodeSpec {
  const { options, identity, containers, metrics, address } = node;
  // Each start is a new incarnation, so the cluster knows that the attempts of the previous
  // incarnation are gone.
  const incarnation = [identity.key, node.startId, identity.bootId].filter(Boolean).join('.');
  // A worker inside the temporary instance of a restore would see a half-loaded database.
  const takesNoTasks = node.isPaused || isInTemporaryInstance();

  return {
    labels: options.labels ?? {},
    capabilities: {
      programs: node.executorSet.executors.exec !== undefined,
      containers: node.runsContainers,
      ...(containers?.networks.hasFirewall === false && { firewall: false }),
      ...node.offered.capabilities,
    },
    capacity: node.capacity,
    devices: node.devices.allocatable,
    secrets: node.secrets?.names ?? [],
    ...describeVolumes(node.volumes),
    ...containers?.problems,
    limits: node.executorSet.limits,
    incarnation,
    ...(identity.stoppedIncarnation && { stoppedIncarnation: identity.stoppedIncarnation }),
    ...describeOwnInstance(),
    agent: options.isAgent === true,
    ...(metrics && { metrics: metrics.advertisedAddress }),
    ...(address !== null && { address }),
    ...(containers && { bindAddress: options.bindAddress ?? null }),
    ...(takesNoTasks && { paused: true }),
  };
}

const describeVolumes = (volumes: Volumes) => ({
  ...(volumes.declared && {
    volumes: volumes.declared,
    volumeLeftovers: volumes.removals.list(),
  }),
  ...(volumes.setAsideCopies.length > 0 && {
    setAsideCopies: [...volumes.setAsideCopies],
  }),
});
