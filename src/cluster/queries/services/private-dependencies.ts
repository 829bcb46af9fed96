/*
 * Suppose that the container `web` connects to `db:5432`, and `db` publishes no port. That address
 * works only in the application's network on the node of `db`, so `db` is a *private dependency* of
 * `web`. This file finds such dependencies (docs/guides/networks.md#across-nodes).
 */

import { toLocalName } from '../../../model/application.ts';
import type { NodeId } from '../../../model/ids.ts';
import {
  getVersion,
  type InstanceTemplate,
  isReachable,
  type Service,
} from '../../../model/service.ts';
import { joinsNetwork } from '../../../model/services/addresses.ts';
import type { ContainerRun } from '../../../model/task.ts';
import type { ClusterState } from '../../state/state.ts';

/** `db:5432`, but not the end of `example.com:80`, or the login in `user:1234@db`. */
const HOST_WITH_PORT = /(?<![\w.-])[\w-]{1,63}:\d{1,5}(?![\w.@])/;
/** In JSON, the `db` of `redis://db/0`, of `user@db/app`, or of `"DB_HOST":"db"`. */
const HOST_ALONE = /(?<=@|:\/\/|(?:host|hostname|server)":")[\w-]{1,63}(?=[/?";])/;
const ADDRESS = new RegExp(`${HOST_WITH_PORT.source}|${HOST_ALONE.source}`, 'gi');

/** The texts in these values that look like `HOST` or `HOST:PORT`. */
export const findAddresses = (values: readonly unknown[]): string[] => [
  ...new Set(JSON.stringify(values).match(ADDRESS)),
];

/** A service that others connect to, either as a file declares it or as the state stores it. */
interface Server {
  /** null for a stored global service. */
  readonly replicas?: number | null;
  readonly mode?: string;
  readonly ports?: readonly (
    | string
    | { static?: number; containerPort?: number | null; bind?: string }
  )[];
}

/**
 * Whether every node can reach the service by its host name, on `port` or, if that is not given, on
 * some port.
 */
export function worksOnEveryNode(
  { replicas = 1, mode, ports = [] }: Server,
  port?: string,
): boolean {
  const isGlobal = mode === 'global' || replicas === null;
  if (isGlobal) return true;
  if (replicas > 1) return false;

  return ports.some((declared) => {
    if (typeof declared === 'string' || declared.static === undefined) return false;
    const isWanted = port === undefined || declared.static === Number(port);
    const isRemapped = declared.containerPort != null && declared.containerPort !== declared.static;
    return isReachable(declared) && isWanted && !isRemapped;
  });
}

function splitAddress(address: string) {
  const [host, port] = address.split(':');
  return { host, port };
}
type Address = ReturnType<typeof splitAddress>;

/** PERF: a template's files are searched once, not in each pass over the services. */
const usedAddresses = new WeakMap<InstanceTemplate, Address[]>();

/** The pairs of host and port that a container's command, variables and files name. */
function listUsedAddresses(template: InstanceTemplate): Address[] {
  const { command, env } = template.task.run as ContainerRun;
  const find = () => findAddresses([command, env, template.files]).map(splitAddress);
  return usedAddresses.getOrInsertComputed(template, find);
}

/**
 * The ids in `dependsOn` that the service can reach only from the same node. These are containers
 * in the service's network that have no port for other nodes, or that the service names by an
 * address which works only on their own nodes. A dependency that is not placed anywhere is left
 * out.
 */
export function listPrivateDependencies({ services }: ClusterState, service: Service): string[] {
  const { application, dependsOn = [] } = service;
  const { template } = getVersion(service);
  if (!application || !joinsNetwork(template.task.run)) return [];

  return dependsOn.filter((id) => {
    const other = services.byId.get(id);
    if (other?.application !== application || !other.places?.length) return false;
    const { task, ports } = getVersion(other).template;
    const name = toLocalName(application, id);
    const isLocal = ({ host, port }: Address): boolean =>
      host === name && !worksOnEveryNode({ ...other, ports }, port);
    return (
      joinsNetwork(task.run) &&
      (!ports.some(isReachable) || listUsedAddresses(template).some(isLocal))
    );
  });
}

export const isPlacedOn = ({ services }: ClusterState, id: string, nodeId: NodeId): boolean =>
  services.placesOn(nodeId).has(id);
