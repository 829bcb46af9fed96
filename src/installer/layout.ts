/** Where an installation keeps its files on a machine, and which ports it uses. */

export const ROLES = ['agent', 'manager', 'worker'] as const;
export type Role = (typeof ROLES)[number];

export const runsManager = ({ role }: { readonly role: Role }): boolean => role !== 'worker';
export const runsWorker = ({ role }: { readonly role: Role }): boolean => role !== 'manager';

/** For each role of a machine, the lowest role of a token with which the machine can join. */
export const JOIN_ROLES = { agent: 'admin', manager: 'manager', worker: 'worker' } as const;

export const API_PORT = 7101;
export const PEER_PORT = 7201;
export const METRICS_PORT = 9464;

export const ROOT = '/opt/quorate';
/** One directory for each release. A directory gets its name only when it is complete. */
export const RELEASES = `${ROOT}/releases`;
/** One directory for each build of Node.js. Releases link to them. */
export const RUNTIMES = `${ROOT}/runtimes`;
/**
 * Matches the caches that a running release writes among its files, also as a pattern for grep -E.
 */
export const CACHE_FILES = /dist[/][.]cache[/]|__pycache__[/]/;
/** The link to the release that the unit will start. */
export const CURRENT = `${ROOT}/current`;

/** Exists from before a change until the machine is healthy again. It holds a `Rollback`. */
export const ROLLBACK = `${ROOT}/rollback`;
/** The checksum of the last `prepare` script that has succeeded. */
export const PREPARED = `${ROOT}/prepared`;
/** The checksum of a `prepare` script that has ended in a reboot, until the machine is healthy. */
export const PREPARE_REBOOT = `${ROOT}/prepare.reboot`;
/** Exists from the start of a `prepare` script until the machine boots again. */
export const PREPARE_BOOT = '/run/quorate-cluster.prepare';
/**
 * Exists on the managers' machines while a machine in service is prepared. It holds a `Preparing`.
 */
export const PREPARING = `${ROOT}/preparing`;
/** Exists on the first manager until a run has finished the creation of the cluster. */
export const CREATING = `${ROOT}/creating`;
/**
 * Holds a `RestoreRecord` from before a backup is restored until a run has finished the restore.
 */
export const RESTORING = `${ROOT}/restoring`;

export const DATA_ROOT = '/var/lib/quorate';
/** The `MachineRecord` is kept twice, because the system or the data can be wiped alone. */
export const SYSTEM_RECORD = `${ROOT}/machine.json`;
export const DATA_RECORD = `${DATA_ROOT}/machine.json`;
export const JOIN_TOKEN = '/etc/quorate/join-token';
export const NEEDRESTART_FILE = '/etc/needrestart/conf.d/quorate.conf';
/** The unit writes its release and its settings here at each start. */
export const STARTED = '/run/quorate-cluster.started';

/** The run that may change the machine holds this lock, and writes its name into `HOLDER`. */
export const LOCK = '/run/quorate-cluster.lock';
export const HOLDER = '/run/quorate-cluster.holder';
/**
 * Each script that changes the machine holds this lock until the script ends, even if its run has
 * been killed.
 */
export const BUSY = '/run/quorate-cluster.busy';

export const getUnit = (role: Role): string => `quorate-${role}.service`;
export const getDataDir = (role: Role): string => `${DATA_ROOT}/${role}`;
export const getSettingsFile = (role: Role): string => `/etc/quorate/${role}.yaml`;

export const formatAddress = (host: string, port: number): string =>
  `${host.includes(':') ? `[${host}]` : host}:${port}`;
