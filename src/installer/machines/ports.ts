/**
 * Checks that the machines can reach each other's ports, before Quorate is installed on them. A
 * firewall or a wrong address would otherwise show up as a machine that never joins.
 *
 * Suppose that the manager a3 is added to a1 and a2. Nothing listens on a3 yet, so the probe first
 * opens the ports of a3 with a temporary listener. Then a1 and a2 connect to a3, and a3 connects to
 * both of them. The connections between a1 and a2 are in use already, and are not probed.
 */
import { isIP } from 'node:net';
import { API_PORT, formatAddress, METRICS_PORT, PEER_PORT, runsManager } from '../layout.ts';
import type { Reached } from '../plan/facts.ts';
import { hasDefaultMetricsPort, listChangedSettings } from '../settings.ts';
import type { Host } from './host.ts';
import { readFirstLine, runScript, type Session, summarize } from './shell.ts';

const CONNECT_SECONDS = 5;

/** Ports that a machine must open for the probe, because Quorate does not listen on them yet. */
interface Listener {
  readonly machine: Reached;
  readonly ports: readonly number[];
}

interface Connection {
  readonly from: Reached;
  readonly to: Reached;
  readonly port: number;
}

export interface Probes {
  readonly listeners: readonly Listener[];
  readonly connections: readonly Connection[];
}

/** Only connections from or to a machine with a new address are probed. */
export function planProbes(machines: readonly Reached[]): Probes {
  const newcomers = machines.filter(hasNewAddress);
  const listeners = newcomers.map((machine) => ({ machine, ports: listOwnPorts(machine) }));

  const managers = machines.filter(runsManager);
  const targets = managers.filter(
    (manager) => newcomers.includes(manager) || isRunningMember(manager),
  );

  const connections: Connection[] = [];
  for (const from of machines) {
    const ports = runsManager(from) ? [API_PORT, PEER_PORT] : [API_PORT];
    for (const to of targets) {
      const isNewConnection = newcomers.includes(from) || newcomers.includes(to);
      if (to === from || !isNewConnection) continue;
      for (const port of ports) connections.push({ from, to, port });
    }
  }

  return { listeners, connections };
}

/** Whether the machine is new, or cluster.yaml has changed its address. */
function hasNewAddress({ facts, wanted }: Reached): boolean {
  // An empty machine counts only while its unit is stopped. A unit that an interrupted run has
  // started may open the ports at any moment, and the temporary listener would be in its way.
  if (!facts.hasData && facts.unit.state === 'stopped') return true;
  if (facts.installed === null) return false;
  return listChangedSettings(facts.installed.settings, wanted.settings).includes('advertise');
}

const isRunningMember = ({ facts }: Reached): boolean =>
  facts.hasData && facts.unit.state === 'running';

function listOwnPorts(machine: Reached): number[] {
  if (runsManager(machine)) return [API_PORT, PEER_PORT];
  return hasDefaultMetricsPort(machine) ? [METRICS_PORT] : [];
}

/**
 * A script that listens on the ports until its stdin ends, but for at most two minutes. It prints
 * one line: `listening` if all ports are open, or else the error.
 *
 * The script first resolves the address, and puts an IPv6 address in brackets. It then starts
 * systemd-socket-activate, which comes with systemd, and reads its output through descriptor 3.
 * That program reports each port on a line of its own. All later output is discarded.
 */
const formatListener = (address: string, ports: readonly number[]): string => `
ip=$(getent ahosts ${address} | { read -r ip _; cat >/dev/null; echo $ip; }) || ip=${address}
[[ $ip != *:* ]] || ip="[$ip]"
exec 3< <(exec systemd-socket-activate --accept ${ports.map((port) => `-l "$ip:${port}"`).join(' ')} true 2>&1 </dev/null)
trap "kill $! 2>/dev/null" EXIT
for port in ${ports.join(' ')}; do
  read -r line <&3; [[ $line = Listening* ]] || { echo "$line"; exit; }
done
echo listening
cat <&3 >/dev/null 2>&1 &
read -r -t 120 || true`;

/** Returns a sentence for each port that cannot be opened or reached. */
export async function probePorts(
  { listeners, connections }: Probes,
  getHost: (machine: Reached) => Host,
): Promise<string[]> {
  const opened = listeners
    .filter(({ ports }) => ports.length > 0)
    .map(({ machine, ports }) => ({
      machine,
      ports,
      session: getHost(machine).shell.open(formatListener(machine.address, ports)),
    }));

  try {
    const results = await Promise.all(opened.map(checkListener));
    const failures = results.filter((failure) => failure !== null);
    if (failures.length > 0) return failures;

    const sources = [...new Set(connections.map(({ from }) => from))];
    const blocked = sources.map((source) => {
      const outgoing = connections.filter(({ from }) => from === source);
      return checkConnections(getHost(source), outgoing);
    });
    return (await Promise.all(blocked)).flat();
  } finally {
    for (const { session } of opened) session.stdin.end();
    await Promise.all(opened.map(({ session }) => session.ended));
  }
}

/** Waits until the listener has opened its ports. Returns null, or why it could not open them. */
async function checkListener({ machine, ports, session }: Listener & { session: Session }) {
  const line = await readFirstLine(session);
  if (line === 'listening') return null;

  // If cluster.yaml only gives a new host name to the same IP address, the port is in use by the
  // machine's own Quorate process. That is not a failure.
  const isUsedByQuorate = machine.facts.unit.state === 'running' && /in use/.test(line ?? '');
  if (isUsedByQuorate) return null;

  const reason = line ?? summarize(await session.ended);
  return `${machine.name} cannot listen on port ${ports.join(' and ')} of ${machine.address} (${reason}). The address must belong to a network interface of that machine, and no other program may use the port.`;
}

/** Returns the indexes of the addresses to which the machine can connect. */
export async function findOpen(
  host: Host,
  targets: readonly { readonly address: string; readonly port: number }[],
): Promise<Set<number>> {
  const attempts = targets.map(
    ({ address, port }, index) =>
      `{ timeout ${CONNECT_SECONDS} bash -c ': </dev/tcp/${address}/${port}' && echo ${index}; } &`,
  );
  const { stdout } = await runScript(host.shell, `${attempts.join('\n')}\nwait`);
  return new Set(stdout.split('\n').filter(Boolean).map(Number));
}

/** Returns a sentence for each of these connections that the host cannot make. */
async function checkConnections(host: Host, connections: readonly Connection[]): Promise<string[]> {
  const targets = connections.map(({ to, port }) => ({ address: to.address, port }));
  const open = await findOpen(host, targets);
  return connections
    .filter((_, index) => !open.has(index))
    .map(
      ({ from, to, port }) =>
        `${from.name} cannot connect to ${to.name} at ${formatAddress(to.address, port)}. Check the address, and open TCP port ${port} in the firewalls between the two machines.${describeHostName(to)}`,
    );
}

/** Debian and Ubuntu map a machine's own name to 127.0.1.1, where no other machine can reach it. */
const describeHostName = ({ name, address }: Reached): string =>
  isIP(address) === 0
    ? ` If /etc/hosts on ${name} maps ${address} to a loopback address, give the IP address of ${name} instead.`
    : '';
