/**
 * Checks that the machines can reach each other's ports, before Quorate is installed on them. A
 * firewall or a wrong address would otherwise show up as a machine that never joins.
 */
import { isIP } from 'node:net';
import { createInterface } from 'node:readline';
import type { Reached } from './facts.js';
import type { Host } from './host.js';
import { API_PORT, formatAddress, METRICS_PORT, PEER_PORT, runsManager } from './layout.js';
import { listChangedSettings } from './settings.js';
import { runScript, summarize } from './shell.js';

const CONNECT_SECONDS = 5;

export interface Probes {
  /** The machines that must open these ports for the probe, because no process has them yet. */
  readonly listeners: readonly { readonly machine: Reached; readonly ports: readonly number[] }[];
  readonly connections: readonly {
    readonly from: Reached;
    readonly to: Reached;
    readonly port: number;
  }[];
}

/** Only connections from or to a machine with a new address are probed. */
export function planProbes(machines: readonly Reached[]): Probes {
  const isRunning = ({ facts }: Reached): boolean => facts.unit.state !== 'stopped';
  const hasMoved = ({ facts: { installed }, wanted }: Reached): boolean =>
    installed !== null &&
    listChangedSettings(installed.settings, wanted.settings).includes('advertise');

  // A unit that an interrupted run has started may open the ports at any moment.
  const fresh = machines.filter((m) => hasMoved(m) || (!m.facts.hasData && !isRunning(m)));
  const targets = machines.filter(
    (m) =>
      runsManager(m) &&
      (fresh.includes(m) || (m.facts.hasData && m.facts.unit.state === 'running')),
  );

  return {
    listeners: fresh.map((machine) => ({
      machine,
      ports: runsManager(machine)
        ? [API_PORT, PEER_PORT]
        : machine.settings['listenMetrics'] === undefined
          ? [METRICS_PORT]
          : [],
    })),
    connections: machines.flatMap((from) =>
      targets
        .filter((to) => to !== from && (fresh.includes(from) || fresh.includes(to)))
        .flatMap((to) =>
          (runsManager(from) ? [API_PORT, PEER_PORT] : [API_PORT]).map((port) => ({
            from,
            to,
            port,
          })),
        ),
    ),
  };
}

/**
 * A script that listens on the ports until its stdin ends. It uses systemd-socket-activate, which
 * comes with systemd.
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
    const failures = await Promise.all(
      opened.map(async ({ machine: { name, address, facts }, ports, session }) => {
        const { value } = await createInterface(session.stdout)[Symbol.asyncIterator]().next();
        // If the file only gives a new host name to the same IP address, the port is in use by the
        // machine's own Quorate process. That is not a failure.
        const isOwn = facts.unit.state === 'running' && /in use/.test(value ?? '');
        if (value === 'listening' || isOwn) return [];
        return `${name} cannot listen on port ${ports.join(' and ')} of ${address} (${value ?? summarize(await session.ended)}). The address must belong to a network interface of that machine, and no other program may use the port.`;
      }),
    );
    if (failures.flat().length > 0) return failures.flat();

    const sources = [...new Set(connections.map(({ from }) => from))];
    const blocked = sources.map((source) =>
      connectFrom(
        getHost(source),
        connections.filter(({ from }) => from === source),
      ),
    );
    return (await Promise.all(blocked)).flat();
  } finally {
    for (const { session } of opened) session.stdin.end();
    await Promise.all(opened.map(({ session }) => session.ended));
  }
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

async function connectFrom(host: Host, connections: Probes['connections']): Promise<string[]> {
  const open = await findOpen(
    host,
    connections.map(({ to, port }) => ({ address: to.address, port })),
  );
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
