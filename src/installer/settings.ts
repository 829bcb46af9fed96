/** The files that a machine gets from cluster.yaml. The same input always gives the same text. */

import { BlockList, isIPv6 } from 'node:net';
import type { Machine, SettingValue } from './cluster-file.ts';
import {
  API_PORT,
  CURRENT,
  DATA_RECORD,
  formatAddress,
  getDataDir,
  getSettingsFile,
  JOIN_TOKEN,
  METRICS_PORT,
  type Role,
  runsManager,
  runsWorker,
  STARTED,
} from './layout.ts';
import { formatHasData } from './machines/inspect.ts';
import type { MachineFacts } from './plan/facts.ts';

const HEADER = '# Written by quorate cluster. Change cluster.yaml instead of this file.\n';

const PRIVATE_NETWORKS = new BlockList();
PRIVATE_NETWORKS.addSubnet('10.0.0.0', 8);
PRIVATE_NETWORKS.addSubnet('100.64.0.0', 10);
PRIVATE_NETWORKS.addSubnet('127.0.0.0', 8);
PRIVATE_NETWORKS.addSubnet('172.16.0.0', 12);
PRIVATE_NETWORKS.addSubnet('192.168.0.0', 16);
PRIVATE_NETWORKS.addSubnet('fc00::', 7, 'ipv6');

/**
 * A worker's metrics name queues and services, and their port asks for no token. So we open that
 * port only on an address that is known to be private. A host name may stand for a public address.
 */
export function hasDefaultMetricsPort(machine: Machine): boolean {
  const { address, settings } = machine;
  const isPrivate = PRIVATE_NETWORKS.check(address, isIPv6(address) ? 'ipv6' : 'ipv4');
  return runsWorker(machine) && isPrivate && settings['listenMetrics'] === undefined;
}

export const getApiUrl = ({ address }: Machine): string =>
  `https://${formatAddress(address, API_PORT)}`;

/** The text of /etc/quorate/ROLE.yaml, with one setting on each line. */
export function formatSettings(machine: Machine, machines: readonly Machine[]): string {
  const { name, address } = machine;
  const api = formatAddress(address, API_PORT);
  const settings: Record<string, SettingValue> = {
    // A manager gets no `initialCluster`, because that list would change with each new manager.
    ...(runsManager(machine)
      ? { name, listen: api, advertise: api, tls: 'true' }
      : {
          node: name,
          advertise: address,
          managers: machines.filter(runsManager).map(getApiUrl).sort(),
        }),
    // This setting stays after its file is removed. Without it, an agent that finds its data
    // directory empty would create a new cluster.
    tokenFile: JOIN_TOKEN,
    ...(hasDefaultMetricsPort(machine) && { listenMetrics: formatAddress(address, METRICS_PORT) }),
    ...machine.settings,
  };

  const lines = sortEntries(settings).map(([key, value]) => {
    const isMap = typeof value === 'object' && !Array.isArray(value);
    return `${key}: ${JSON.stringify(isMap ? Object.fromEntries(sortEntries(value)) : value)}\n`;
  });
  return HEADER + lines.join('');
}

const sortEntries = (map: object): [string, SettingValue][] =>
  Object.entries(map).sort(([a], [b]) => (a < b ? -1 : 1));

/** Matches `name: value`, but neither a comment nor an indented line. */
const SETTING_LINE = /^([^#\s][^:\n]*):?(.*)$/gm;

/** Maps the name of each setting to the rest of its line. */
function toLines(settings: string): Map<string, string> {
  const matches = [...settings.matchAll(SETTING_LINE)];
  return new Map(matches.map(([, name = '', value = '']) => [name, value]));
}

/**
 * The names of the settings for which a process must restart. The list of managers is not among
 * them, because a running worker learns about new managers from the cluster.
 */
export function listChangedSettings(running: string, wanted: string): string[] {
  const [before, after] = [toLines(running), toLines(wanted)];
  return [...new Set([...before.keys(), ...after.keys()])]
    .filter((key) => key !== 'managers' && before.get(key) !== after.get(key))
    .sort();
}

/** Whether `wanted` gives the machine another address than the address that its process has. */
export function hasMoved({ started, installed }: MachineFacts, wanted: string): boolean {
  const running = started ?? installed;
  return running !== null && listChangedSettings(running.settings, wanted).includes('advertise');
}

/** The addresses of the managers in the settings of a worker, each with its port. */
export function listManagerHosts(settings: string): string[] {
  const urls = toLines(settings).get('managers') ?? '';
  return [...urls.matchAll(/https:\/\/([^"]+)/g)].map(([, host = '']) => host);
}

/**
 * Keeps needrestart from restarting Quorate after a library update, which would interrupt tasks.
 */
export const NEEDRESTART_RULE =
  '$nrconf{override_rc}{qr(^quorate-(agent|manager|worker)\\.service$)} = 0;\n';

export const findBackupFolder = (settings: string): string | null =>
  /^backupTo: *"?([\w./@+-]+)"? *$/m.exec(settings)?.[1] ?? null;

/**
 * The drop-in file that is added to the systemd unit which the release ships. In that syntax, the
 * prefix `+` runs a command as root, and `-` ignores a failure or a missing path.
 */
export function formatDropIn(role: Role, settings: string): string {
  const backups = role === 'manager' ? findBackupFolder(settings) : null;
  const allowBackups = backups === null ? '' : `ReadWritePaths=-${backups}\n`;
  return `${HEADER}[Service]
# Without its data disk, the process must not begin anew. It starts by itself once the disk is back.
ExecStartPre=+/bin/sh -c '[ -e ${DATA_RECORD} ] || ${formatHasData(role)} || { echo "The data in ${getDataDir(role)} is missing. Is the disk mounted? If the disk has died, quorate cluster apply will tell you how to continue." >&2; exit 1; }'
# Records which release and settings the process really has, for the next quorate cluster apply.
ExecStartPre=-+/bin/sh -c 'umask 077; { readlink ${CURRENT}; cat ${getSettingsFile(role)}; } >${STARTED}'
${allowBackups}`;
}
