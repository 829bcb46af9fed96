import type { InstanceView } from '../schemas/services.ts';

/** For example `http=10.0.0.5:20001`, with the separator `=`. An IPv6 host gets brackets. */
export function listAddresses(instance: InstanceView, separator: string): string[] {
  const { host, ports, loopbackPorts } = instance;
  const nodeHost = host?.includes(':') ? `[${host}]` : host;
  return Object.entries(ports).map(([name, port]) => {
    const portHost = loopbackPorts?.includes(name) ? '127.0.0.1' : nodeHost;
    return `${name}${separator}${portHost}:${port}`;
  });
}
