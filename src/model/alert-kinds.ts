/* The table of all kinds of alerts. src/manager/alerts has the code that raises them. */

/** What the `subject` of an alert names. */
export type AlertSubjectKind =
  | 'manager'
  | 'node'
  | 'service'
  | 'queue'
  | 'schedule'
  | 'volume'
  | 'task'
  | 'workflow'
  | 'flag'
  | 'controller'
  | 'channel';

/**
 * `level` is the usual level of the alerts with this code. `isSent` says whether a notification
 * channel gets these alerts by default. Every `bad` alert is sent, and a warning should be sent
 * only if it predicts an outage, as a low disk does.
 */
type Urgency =
  | { readonly level: 'bad'; readonly isSent: true }
  | { readonly level: 'warn'; readonly isSent: boolean };

export type AlertKind = Urgency & {
  /**
   * The cluster version from which the record of a channel may contain this code. The previous
   * release would drop a stored problem whose code it does not know.
   * An alert is shown and sent before its version too.
   */
  readonly since: number;
  /** Null if the alert is always about the whole cluster. */
  readonly subject: AlertSubjectKind | null;
  /**
   * The arguments of the `quorate` command that a person should run next. The word SUBJECT stands
   * for the alert's subject.
   */
  readonly next: string;
};

/** The codes of the alerts, in the same order as in docs/operations/alerts.md. */
// biome-ignore format: a table is easier to read with one line for each row
export const ALERT_KINDS = {
  noLeader: { since: 5, level: 'bad', subject: null, isSent: true, next: 'status' },
  bootstrapping: { since: 5, level: 'warn', subject: null, isSent: false, next: 'managers' },
  managerSilent: { since: 5, level: 'bad', subject: 'manager', isSent: true, next: 'managers' },
  noFailureTolerance: { since: 7, level: 'warn', subject: 'manager', isSent: false, next: 'managers' },
  managerRepairing: { since: 5, level: 'warn', subject: 'manager', isSent: false, next: 'managers' },
  lastWriteDamaged: { since: 5, level: 'bad', subject: 'manager', isSent: true, next: 'status' },
  stateDiverged: { since: 5, level: 'bad', subject: 'manager', isSent: true, next: 'managers' },
  stateMismatch: { since: 5, level: 'bad', subject: null, isSent: true, next: 'managers' },
  clockSkewed: { since: 5, level: 'warn', subject: 'manager', isSent: true, next: 'managers' },
  flagsDiffer: { since: 5, level: 'warn', subject: 'flag', isSent: false, next: 'status' },
  controllerDisabled: { since: 5, level: 'warn', subject: 'controller', isSent: false, next: 'status' },
  secretsNotBackedUp: { since: 5, level: 'warn', subject: null, isSent: false, next: 'backup key --help' },
  backupFailing: { since: 5, level: 'bad', subject: 'manager', isSent: true, next: 'status' },
  backupStoreFailing: { since: 5, level: 'warn', subject: null, isSent: false, next: 'backup store' },
  backupOverdue: { since: 5, level: 'bad', subject: null, isSent: true, next: 'backup store' },
  backupsNotDeleted: { since: 5, level: 'warn', subject: null, isSent: false, next: 'backup store' },
  channelFailing: { since: 5, level: 'bad', subject: 'channel', isSent: true, next: 'notify test SUBJECT' },
  volumeBackupFailing: { since: 5, level: 'warn', subject: 'volume', isSent: true, next: 'volumes SUBJECT' },
  volumeBackupOverdue: { since: 5, level: 'bad', subject: 'volume', isSent: true, next: 'volumes SUBJECT' },
  volumeBackupShrunk: { since: 6, level: 'warn', subject: 'volume', isSent: true, next: 'volumes backups SUBJECT' },
  diskLow: { since: 5, level: 'warn', subject: 'manager', isSent: true, next: 'managers' },
  snapshotTooLarge: { since: 5, level: 'bad', subject: 'manager', isSent: true, next: 'managers' },
  disksFull: { since: 5, level: 'bad', subject: null, isSent: true, next: 'managers' },
  stateNearlyFull: { since: 5, level: 'warn', subject: null, isSent: true, next: 'settings' },
  heapTooSmall: { since: 5, level: 'warn', subject: 'manager', isSent: true, next: 'settings' },
  payloadStorageNearlyFull: { since: 5, level: 'warn', subject: null, isSent: true, next: 'settings' },
  nodesSilent: { since: 5, level: 'warn', subject: null, isSent: true, next: 'nodes' },
  nodeLost: { since: 5, level: 'bad', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  nodeCrashLooping: { since: 8, level: 'bad', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  nodeDegraded: { since: 5, level: 'bad', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  nodeFailing: { since: 5, level: 'warn', subject: 'node', isSent: false, next: 'nodes SUBJECT' },
  engineSilent: { since: 5, level: 'bad', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  firewallMissing: { since: 5, level: 'warn', subject: 'node', isSent: false, next: 'nodes SUBJECT' },
  memoryLimitUnenforced: { since: 5, level: 'warn', subject: 'node', isSent: false, next: 'nodes SUBJECT' },
  volumeDataLeft: { since: 5, level: 'warn', subject: 'node', isSent: false, next: 'nodes SUBJECT' },
  nodeDiskLow: { since: 5, level: 'warn', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  noNodeReady: { since: 5, level: 'warn', subject: null, isSent: true, next: 'nodes' },
  taskUnschedulable: { since: 5, level: 'bad', subject: 'task', isSent: true, next: 'explain SUBJECT' },
  taskStuck: { since: 5, level: 'warn', subject: 'task', isSent: false, next: 'tasks SUBJECT' },
  tasksFailed: { since: 5, level: 'warn', subject: null, isSent: false, next: 'failures' },
  workflowFailed: { since: 5, level: 'bad', subject: 'workflow', isSent: true, next: 'workflows SUBJECT' },
  scheduleFailing: { since: 5, level: 'bad', subject: 'schedule', isSent: true, next: 'schedules SUBJECT' },
  serviceDegraded: { since: 5, level: 'bad', subject: 'service', isSent: true, next: 'services SUBJECT' },
  serviceCrashLooping: { since: 5, level: 'bad', subject: 'service', isSent: true, next: 'services SUBJECT' },
  serviceBlocked: { since: 5, level: 'warn', subject: 'service', isSent: false, next: 'services SUBJECT' },
  proxySilent: { since: 5, level: 'bad', subject: null, isSent: true, next: 'services logs traefik.proxy' },
  serviceMemoryHigh: { since: 5, level: 'warn', subject: 'service', isSent: true, next: 'services SUBJECT' },
  spreadUneven: { since: 5, level: 'warn', subject: 'service', isSent: false, next: 'services SUBJECT' },
  imageVolumeNotKept: { since: 5, level: 'warn', subject: 'service', isSent: false, next: 'services SUBJECT' },
  rolloutFailed: { since: 5, level: 'bad', subject: 'service', isSent: true, next: 'services SUBJECT' },
  rolloutRolledBack: { since: 5, level: 'warn', subject: 'service', isSent: false, next: 'services SUBJECT' },
  clusterPaused: { since: 5, level: 'warn', subject: null, isSent: false, next: 'resume' },
  restoreNotResumed: { since: 6, level: 'bad', subject: null, isSent: true, next: 'status' },
  queuePaused: { since: 5, level: 'warn', subject: 'queue', isSent: false, next: 'queues SUBJECT' },
  queueFailing: { since: 5, level: 'bad', subject: 'queue', isSent: true, next: 'failures --queue SUBJECT' },
  queueStalled: { since: 6, level: 'bad', subject: 'queue', isSent: true, next: 'queues SUBJECT' },
  queueLate: { since: 5, level: 'warn', subject: 'queue', isSent: false, next: 'queues SUBJECT' },
  queueFull: { since: 5, level: 'warn', subject: 'queue', isSent: true, next: 'queues SUBJECT' },
  groupHalted: { since: 5, level: 'bad', subject: 'queue', isSent: true, next: 'queues SUBJECT' },
} as const satisfies Record<string, AlertKind>;

/** The kind of an alert. It does not change between releases. */
export type AlertCode = keyof typeof ALERT_KINDS;

/** A code that comes from a record may have been written by another release. */
export const isKnownAlertCode = (code: string): code is AlertCode =>
  Object.hasOwn(ALERT_KINDS, code);
