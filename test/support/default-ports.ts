import { isListening } from '../../src/cli/lib/config/agents.ts';

const DEFAULT_PORTS = [7101, 7102, 7103];

/**
 * A few tests are about the default address itself, and so cannot choose other ports. If a cluster
 * of the developer is listening there, those tests must not send their commands to that cluster.
 * Returns the reason for tap's option `skip`, or false if the ports are free.
 */
export async function skipIfDefaultPortsAreTaken(): Promise<string | false> {
  for (const port of DEFAULT_PORTS)
    if (await isListening(`http://127.0.0.1:${port}`)) return `another program uses port ${port}`;
  return false;
}
