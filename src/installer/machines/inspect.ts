/**
 * The scripts that read the facts of a machine, and their parsers. They change nothing.
 * `MachineFacts` in facts.ts says what each fact means, and layout.ts what each file is for.
 */
import {
  DATABASE,
  CREATING as FIRST_BOOT,
  JOINING,
  KEYS,
  POSITION,
} from '../../../storage/directory.ts';
import {
  CACHE_FILES,
  CREATING,
  CURRENT,
  DATA_RECORD,
  DATA_ROOT,
  getDataDir,
  getSettingsFile,
  getUnit,
  JOIN_TOKEN,
  NEEDRESTART_FILE,
  PREPARE_REBOOT,
  PREPARED,
  PREPARING,
  RELEASES,
  RESTORING,
  ROLES,
  ROLLBACK,
  ROOT,
  type Role,
  RUNTIMES,
  STARTED,
  SYSTEM_RECORD,
} from '../layout.ts';
import type { MachineFacts, UnitFacts } from '../plan/facts.ts';

const TOOLS = ['tar', 'gzip', 'flock', 'runuser', 'systemd-sysusers', 'systemd-socket-activate'];

/**
 * Shell code that succeeds if the data directory belongs to a member of a cluster. A worker is a
 * member once it has a certificate, and a manager once it has storage and has finished its first
 * boot.
 */
export function formatHasData(role: Role): string {
  const data = getDataDir(role);
  return role === 'worker'
    ? `grep -qs CERTIFICATE ${data}/workers/*/*/keys.json`
    : `{ [ -e ${data}/${POSITION} -o -e ${data}/${DATABASE} ] && [ ! -e ${data}/${FIRST_BOOT} ]; }`;
}

export const formatUnitScript = (role: Role): string =>
  `systemctl show ${getUnit(role)} -p ActiveState -p SubState -p Job -p InvocationID -p StatusText`;

export function parseUnit(text: string): UnitFacts {
  const get = (key: string): string => new RegExp(`^${key}=(.*)$`, 'm').exec(text)?.[1] ?? '';
  const states: Record<string, UnitFacts['state']> = {
    active: 'running',
    activating: get('SubState').startsWith('auto-restart') ? 'crashing' : 'starting',
    deactivating: 'stopping',
  };
  const state = states[get('ActiveState')] ?? 'stopped';

  return {
    // While a restart is only queued, the state is still that of the previous process.
    state: get('Job') !== '' && state !== 'stopping' ? 'starting' : state,
    invocation: get('InvocationID'),
    status: get('StatusText'),
  };
}

/**
 * Prints the admin tokens that a manager keeps for root: its console key, then an agent's token.
 */
export const formatTokensScript = (role: Role): string =>
  `grep -ahos 'quorate_admin_[a-z0-9_]*' ${getDataDir(role)}/${KEYS}/console ${getDataDir(role)}/agent/token || true`;

/**
 * Prints a line for each release: its name, the checksum of its files, and the id of the Node.js to
 * which it links. `hashContents` in release.ts computes the same checksum.
 */
const LIST_BUILDS = `for release in $(ls ${RELEASES}); do (
  cd ${RELEASES}/$release/node_modules/quorate || exit; shopt -s globstar dotglob
  contents=$(sha256sum -- ** | grep -vE '${CACHE_FILES.source}' | sort | sha256sum | cut -c 1-64)
  echo $release $contents $(basename $(dirname $(readlink ../../node)))
); done`;

/** Succeeds if the file system that /etc/fstab names for this directory is not mounted. */
const formatIsUnmounted = (directory: string): string =>
  `findmnt --fstab -nro TARGET | { while read -r target; do
  [[ ${directory}/ = "\${target%/}"/* ]] && ! mountpoint -q "$target" && exit 0
done; exit 1; }`;

/** A probe is a shell command that prints one fact. It prints nothing for "no" or "missing". */
function listProbes(role: Role) {
  const data = getDataDir(role);
  const traces = ROLES.flatMap((anyRole) => [
    getSettingsFile(anyRole),
    `/etc/systemd/system/${getUnit(anyRole)}`,
  ]);
  // Prints the free MiB, which is the fourth column of `df`. The path may not exist yet, so the
  // command climbs to the nearest directory that exists.
  const free = (path: string): string =>
    `p=${path}; while [ ! -e $p ]; do p=$(dirname $p); done; df -Pm $p | { read -r; read -r _ _ _ free _; echo $free; }`;

  return {
    now: 'date +%s%3N',
    machineId: 'cat /etc/machine-id',
    system: 'uname -sm',
    hasSystemd: '[ -d /run/systemd/system ] && echo yes',
    missingTools: `for tool in ${TOOLS.join(' ')}; do command -v $tool >/dev/null || echo $tool; done`,
    freeForReleases: free(ROOT),
    freeForData: free(DATA_ROOT),
    record: `cat ${SYSTEM_RECORD} || cat ${DATA_RECORD}`,
    traces: `ls -d ${traces.join(' ')} ${DATA_ROOT}/{,*/}{${POSITION},${JOINING},workers}`,
    hasData: `${formatHasData(role)} && echo yes`,
    // An installed machine has a record on both disks. Here, the data disk is empty or unmounted.
    lacksDisk: `[ -e ${SYSTEM_RECORD} ] && { [ ! -e ${DATA_RECORD} ] || ${formatIsUnmounted(data)}; } && echo yes`,
    // The console key is a token, whose third part is the digest of the cluster's id.
    cluster: `grep -ao 'quorate_admin_[0-9a-f]*' ${data}/${KEYS}/console | cut -d_ -f3`,
    // Whether `quorate init` has prepared the directory to create a new cluster.
    foundsCluster: `grep -q '"newClusterId":"' ${data}/${JOINING} && echo yes`,
    isCreating: `[ -e ${CREATING} ] && echo yes`,
    restoring: `cat ${RESTORING}`,
    hasJoinToken: `[ -e ${JOIN_TOKEN} ] && echo yes`,
    unit: formatUnitScript(role),
    enabled: `systemctl is-enabled ${getUnit(role)}`,
    hasNeedrestartRule: `[ -e ${NEEDRESTART_FILE} ] && echo yes`,
    releases: `ls ${RELEASES}`,
    builds: LIST_BUILDS,
    runtimes: `ls ${RUNTIMES}`,
    installed: `[ -e ${CURRENT} ] && readlink ${CURRENT} && cat ${getSettingsFile(role)}`,
    started: `cat ${STARTED}`,
    rollback: `cat ${ROLLBACK}`,
    prepared: `cat ${PREPARED}`,
    rebootedFor: `cat ${PREPARE_REBOOT}`,
    preparing: `cat ${PREPARING}`,
  };
}
type Probe = keyof ReturnType<typeof listProbes>;

/** Prints the output of each probe, followed by a zero byte. */
export function formatFactsScript(role: Role): string {
  const probes = Object.values(listProbes(role));
  const commands = probes.map((probe) => `{ ${probe}; } 2>/dev/null; printf '\\0'`);
  return ['set +e +o pipefail', ...commands].join('\n');
}

/** `sentAt` and `receivedAt` are the dates on this computer before and after the script ran. */
export function parseFacts(
  role: Role,
  output: string,
  sentAt: number,
  receivedAt: number,
): MachineFacts {
  const parts = output.split('\0');
  const probes = Object.keys(listProbes(role));
  const raw = (probe: Probe): string => parts[probes.indexOf(probe)] ?? '';
  const word = (probe: Probe): string => raw(probe).trim();
  const lines = (probe: Probe): string[] => raw(probe).split('\n').filter(Boolean);
  const json = (probe: Probe) => (word(probe) === '' ? null : JSON.parse(word(probe)));
  const installation = (probe: Probe) => {
    // The first line is the path of the release, and the other lines are the settings.
    const [, release, settings = ''] = /^[^\n]*\/([^/\n]+)\n(.*)$/s.exec(raw(probe)) ?? [];
    return release === undefined ? null : { release, settings };
  };

  const record: MachineFacts['record'] = json('record');
  const now = Number(word('now'));
  const isEnabled = word('enabled') === 'enabled';
  const hasData = word('hasData') !== '';
  // The record of the machine that has created the cluster may name no cluster.
  const wasMember = record !== null && (record.cluster !== null || isEnabled);

  return {
    machineId: word('machineId'),
    system: word('system'),
    hasSystemd: word('hasSystemd') !== '',
    missingTools: lines('missingTools'),
    clock: { minMs: now - receivedAt, maxMs: now - sentAt },
    freeMiB: { releases: Number(word('freeForReleases')), data: Number(word('freeForData')) },
    record,
    traces: lines('traces'),
    hasData,
    isDiskMissing: wasMember && !hasData && word('lacksDisk') !== '',
    cluster: word('cluster') || (record?.cluster ?? null),
    // The unit is enabled only after the recovery key has been saved.
    isFounding: word('foundsCluster') !== '' && isEnabled,
    isCreating: word('isCreating') !== '',
    restoring: json('restoring'),
    hasJoinToken: word('hasJoinToken') !== '',
    unit: parseUnit(raw('unit')),
    isEnabled,
    hasNeedrestartRule: word('hasNeedrestartRule') !== '',
    releases: lines('releases'),
    builds: lines('builds').map((line) => {
      const [release = '', contents = '', runtime = ''] = line.split(' ');
      return { release, contents, runtime };
    }),
    runtimes: lines('runtimes'),
    installed: installation('installed'),
    started: installation('started'),
    rollback: json('rollback'),
    prepared: word('prepared') || null,
    rebootedFor: word('rebootedFor') || null,
    preparing: json('preparing'),
  };
}
