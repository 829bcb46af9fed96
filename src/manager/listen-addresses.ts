/**
 * Debian and Ubuntu map a machine's own name to 127.0.1.1, and other systems map it to 127.0.0.1. A
 * manager that listened on that name would start without an error, but no other machine could
 * reach it.
 */
import { lookup } from 'node:dns/promises';
import { isIP } from 'node:net';
import { hostname, networkInterfaces } from 'node:os';
import type { Logger } from '../shared/logger.ts';
import { isLoopback } from './api/http/host-check.ts';
import type { ListenEndpoint, ManagerSettings } from './shared/config.ts';

const DEBIAN_OWN_ADDRESS = '127.0.1.1';

/**
 * Replaces such a name by the wildcard address, because programs on this machine still connect to
 * the loopback address. Without TLS, the wildcard could open the cluster to a public network, so
 * the manager only logs a warning.
 */
export async function widenListenAddresses(
  settings: ManagerSettings,
  logger: Logger,
): Promise<ManagerSettings> {
  const { api, peer } = settings.listen;
  const hiddenHosts = new Set<string>();
  for (const host of new Set([api.host, peer.host])) {
    const address = await findLoopbackAddress(host);
    if (address === null) continue;

    const cause = `on this machine, ${host} stands for ${address}, which other machines cannot reach`;
    if (settings.tls === true) {
      logger.log('info', `${cause}, so this manager listens on all addresses`);
      hiddenHosts.add(host);
    } else {
      logger.log('warn', `${cause}: give --listen with this machine's IP address`);
    }
  }

  const widen = (endpoint: ListenEndpoint): ListenEndpoint =>
    hiddenHosts.has(endpoint.host)
      ? { ...endpoint, host: chooseWildcard(), isWidened: true }
      : endpoint;
  return { ...settings, listen: { api: widen(api), peer: widen(peer) } };
}

/** Returns null unless `host` is this machine's own name, and leads to a loopback address. */
async function findLoopbackAddress(host: string): Promise<string | null> {
  const isMeantLiterally = isIP(host) !== 0 || host === 'localhost';
  if (isMeantLiterally) return null;

  // If the lookup fails, opening the port will fail too, and will report the error.
  const found = await lookup(host).catch(() => null);
  if (found === null || !isLoopback(found.address)) return null;

  const isOwnName =
    found.address === DEBIAN_OWN_ADDRESS || getFirstLabel(host) === getFirstLabel(hostname());
  return isOwnName ? found.address : null;
}

const getFirstLabel = (name: string): string => name.toLowerCase().replace(/\..*/, '');

/** `::` accepts IPv4 too, but cannot be used on a machine without IPv6. */
function chooseWildcard(): string {
  const addresses = Object.values(networkInterfaces()).flat();
  return addresses.some((address) => address?.family === 'IPv6') ? '::' : '0.0.0.0';
}
