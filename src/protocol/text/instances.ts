import type { InstanceProblem, InstanceView, ServiceSummary } from '../schemas/services.ts';

/** For example `http=10.0.0.5:20001`, with the separator `=`. An IPv6 host gets brackets. */
export function listAddresses(instance: InstanceView, separator: string): string[] {
  const { host, ports, loopbackPorts } = instance;
  const nodeHost = host?.includes(':') ? `[${host}]` : host;
  return Object.entries(ports).map(([name, port]) => {
    const portHost = loopbackPorts?.includes(name) ? '127.0.0.1' : nodeHost;
    return `${name}${separator}${portHost}:${port}`;
  });
}

/** Each text continues the words "Instance ID of version N". */
export const PROBLEM_TEXTS: Record<InstanceProblem['code'], string> = {
  failed: 'has failed',
  notHealthyYet: 'has not passed its health check yet',
  unhealthy: 'fails its health check',
  nodeLost: 'is lost',
};

export const describeProblem = ({ code, instanceId, version, reason }: InstanceProblem): string =>
  `instance ${instanceId} of version ${version} ${PROBLEM_TEXTS[code]}: ${reason}`;

/** If so, the failed version has gone, and its failure does not explain the missing instances. */
export const isDegradedAfterRollback = ({
  state,
  rollout,
}: Pick<ServiceSummary, 'state' | 'rollout'>): boolean =>
  state === 'degraded' && rollout.state === 'rolledBack';

/** For example `2 of 3`. A rollout starts instances before it stops others, so it can have extra ones. */
export const formatHealthy = (healthy: number, desired: number): string =>
  healthy > desired
    ? `${desired} of ${desired} (+${healthy - desired} extra)`
    : `${healthy} of ${desired}`;
