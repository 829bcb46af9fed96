/** Parts of the definitions of services, for the tests on a StateCluster. */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { type NodeOptions, StateCluster } from './state-cluster.ts';

export const GLOBAL = { mode: 'global' } as const;
export const EXCLUSIVE = { exclusive: true };
export const STOPS_FIRST = { update: { maxSurge: 0 } };
export const PORT = { ports: [{ name: 'http', static: 8080 }] };
export const MIGRATES = { beforeRollout: { command: ['migrate'] } };

/** A service whose program has this name, such as `v1` or `crash`. */
export const program = (name: string, ...fields: ServiceDefinition[]): ServiceDefinition =>
  Object.assign({ command: [name] }, ...fields);

/** A container that is the only writer of a directory of its node. */
export const writer = (image: string, ...fields: ServiceDefinition[]): ServiceDefinition =>
  Object.assign({ image, mounts: [{ source: '/srv/db', target: '/data' }] }, ...fields);

export const replicas = (count: number) => ({ replicas: count });
export const slots = (count: number) => ({ resources: { slots: count } });

export const requires = (label: string, ...values: string[]) => ({
  constraints: [{ label, operator: 'in' as const, values }],
});
/** Limits a service to these nodes. */
export const on = (...nodeIds: string[]) => requires('host', ...nodeIds);

/** A cluster with these nodes, on which the service `web` has been rolled out. */
export async function serving(
  nodes: readonly (number | NodeOptions)[],
  definition: ServiceDefinition,
): Promise<StateCluster> {
  const cluster = new StateCluster(...nodes);
  await cluster.rollOut(definition);
  return cluster;
}
