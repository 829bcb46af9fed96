/* How services find each other: by host name, or by reference (docs/guides/networks.md). */
import type { ClusterTime } from '../time.ts';

/** The host name of a service with one replica and a static port. */
export interface HostEntry {
  readonly name: string;
  /** The advertised address of the service's node: a name, or an IP address without brackets. */
  readonly host: string;
  /**
   * If the service is in its application's network, this is the service's node. The container
   * engine on that node resolves the name by itself. Otherwise this is null.
   */
  readonly aliasNodeId: string | null;
}

export type ApplicationHosts = { readonly [application: string]: readonly HostEntry[] };

/** Whether a task of an application joins the application's network, given the task's `run`. */
export const joinsNetwork = (run: { readonly type: string; readonly network?: unknown }): boolean =>
  run.type === 'container' && run.network == null;

export const isLoopbackHost = (host: string): boolean => /^(127\.[\d.]+|::1|localhost)$/.test(host);

/** Whether an IP address stands for every interface: `0.0.0.0` or `::`, in any notation. */
export const isWildcardAddress = (address: string): boolean => /^[0.:]+$/.test(address);

/** A reference such as `${services.db.sql}`, whose `name` is the text between the braces. */
export interface ServiceReference {
  readonly name: string;
  /** The id of the service that is referred to. */
  readonly service: string;
  /**
   * The queue of that service. If a service with the same name is later created in another queue,
   * the reference does not lead to the new service.
   */
  readonly queue: string;
  /** The name of a static port of that service. */
  readonly port: string;
  /** Absent for HOST:PORT. */
  readonly part?: 'host' | 'port';
}

/**
 * The latest value of each reference that has ever been resolved. Instances that were created
 * before `changedAt` were given a different value.
 */
export type ReferenceValues = {
  readonly [name: string]: { readonly text: string; readonly changedAt: ClusterTime };
};

/**
 * When the value of a reference changes, the instances that use the reference are replaced. This
 * describes the latest such replacement, which covers the changes up to `startedAt`.
 */
export interface ReferenceUpdate {
  readonly startedAt: ClusterTime;
  /** Until the update is done, other services that refer to the same services must wait. */
  readonly isDone: boolean;
}

/** The text that replaces a reference: the host, the port, or by default `HOST:PORT`. */
export function formatReference(
  { part }: Pick<ServiceReference, 'part'>,
  host: string,
  port: number,
): string {
  if (part === 'host') return host;
  if (part === 'port') return String(port);

  const isIpv6 = host.includes(':');
  return isIpv6 ? `[${host}]:${port}` : `${host}:${port}`;
}
