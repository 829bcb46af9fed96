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
  noLeader: { level: 'bad', subject: null, isSent: true, next: 'status' },
  bootstrapping: { level: 'warn', subject: null, isSent: false, next: 'managers' },
  managerSilent: { level: 'bad', subject: 'manager', isSent: true, next: 'managers' },
  managerLinkBroken: { level: 'warn', subject: null, isSent: true, next: 'status' },
  noFailureTolerance: { level: 'warn', subject: 'manager', isSent: false, next: 'managers' },
  managerRepairing: { level: 'warn', subject: 'manager', isSent: false, next: 'managers' },
  lastWriteDamaged: { level: 'bad', subject: 'manager', isSent: true, next: 'status' },
  stateDiverged: { level: 'bad', subject: 'manager', isSent: true, next: 'managers' },
  stateMismatch: { level: 'bad', subject: null, isSent: true, next: 'managers' },
  clockSkewed: { level: 'warn', subject: 'manager', isSent: true, next: 'managers' },
  flagsDiffer: { level: 'warn', subject: 'flag', isSent: false, next: 'status' },
  controllerDisabled: { level: 'warn', subject: 'controller', isSent: false, next: 'status' },
  secretsNotBackedUp: { level: 'warn', subject: null, isSent: false, next: 'backup key --help' },
  backupFailing: { level: 'bad', subject: 'manager', isSent: true, next: 'status' },
  backupStoreFailing: { level: 'warn', subject: null, isSent: false, next: 'backup store' },
  backupOverdue: { level: 'bad', subject: null, isSent: true, next: 'backup store' },
  backupsNotDeleted: { level: 'warn', subject: null, isSent: false, next: 'backup store' },
  channelFailing: { level: 'bad', subject: 'channel', isSent: true, next: 'channels test SUBJECT' },
  volumeBackupFailing: { level: 'warn', subject: 'volume', isSent: true, next: 'volumes SUBJECT' },
  volumeBackupOverdue: { level: 'bad', subject: 'volume', isSent: true, next: 'volumes SUBJECT' },
  volumeBackupShrunk: { level: 'warn', subject: 'volume', isSent: true, next: 'volumes backups SUBJECT' },
  diskLow: { level: 'warn', subject: 'manager', isSent: true, next: 'managers' },
  snapshotTooLarge: { level: 'bad', subject: 'manager', isSent: true, next: 'managers' },
  disksFull: { level: 'bad', subject: null, isSent: true, next: 'managers' },
  stateNearlyFull: { level: 'warn', subject: null, isSent: true, next: 'settings' },
  heapTooSmall: { level: 'warn', subject: 'manager', isSent: true, next: 'settings' },
  payloadStorageNearlyFull: { level: 'warn', subject: null, isSent: true, next: 'settings' },
  manyResultsKept: { level: 'warn', subject: null, isSent: true, next: 'failures' },
  nodesSilent: { level: 'warn', subject: null, isSent: true, next: 'nodes' },
  nodeLost: { level: 'bad', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  nodeCrashLooping: { level: 'bad', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  nodeDegraded: { level: 'bad', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  nodeFailing: { level: 'warn', subject: 'node', isSent: false, next: 'nodes SUBJECT' },
  engineSilent: { level: 'bad', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  firewallMissing: { level: 'warn', subject: 'node', isSent: false, next: 'nodes SUBJECT' },
  memoryLimitUnenforced: { level: 'warn', subject: 'node', isSent: false, next: 'nodes SUBJECT' },
  volumeDataLeft: { level: 'warn', subject: 'node', isSent: false, next: 'nodes SUBJECT' },
  nodeDiskLow: { level: 'warn', subject: 'node', isSent: true, next: 'nodes SUBJECT' },
  noNodeReady: { level: 'warn', subject: null, isSent: true, next: 'nodes' },
  taskUnschedulable: { level: 'bad', subject: 'task', isSent: true, next: 'explain SUBJECT' },
  taskStuck: { level: 'warn', subject: 'task', isSent: false, next: 'tasks SUBJECT' },
  tasksFailed: { level: 'warn', subject: null, isSent: false, next: 'failures' },
  undoOutstanding: { level: 'bad', subject: 'queue', isSent: true, next: 'tasks --undo outstanding --queue SUBJECT' },
  stepMismatch: { level: 'bad', subject: 'queue', isSent: true, next: 'tasks --state pending --queue SUBJECT' },
  workflowFailed: { level: 'bad', subject: 'workflow', isSent: true, next: 'workflows SUBJECT' },
  scheduleFailing: { level: 'bad', subject: 'schedule', isSent: true, next: 'schedules SUBJECT' },
  serviceDegraded: { level: 'bad', subject: 'service', isSent: true, next: 'services SUBJECT' },
  serviceCrashLooping: { level: 'bad', subject: 'service', isSent: true, next: 'services SUBJECT' },
  serviceBlocked: { level: 'warn', subject: 'service', isSent: false, next: 'services SUBJECT' },
  proxySilent: { level: 'bad', subject: null, isSent: true, next: 'services logs traefik.proxy' },
  serviceMemoryHigh: { level: 'warn', subject: 'service', isSent: true, next: 'services SUBJECT' },
  spreadUneven: { level: 'warn', subject: 'service', isSent: false, next: 'services SUBJECT' },
  imageVolumeNotKept: { level: 'warn', subject: 'service', isSent: false, next: 'services SUBJECT' },
  rolloutFailed: { level: 'bad', subject: 'service', isSent: true, next: 'services SUBJECT' },
  rolloutRolledBack: { level: 'warn', subject: 'service', isSent: false, next: 'services SUBJECT' },
  clusterPaused: { level: 'warn', subject: null, isSent: false, next: 'resume' },
  restoreNotResumed: { level: 'bad', subject: null, isSent: true, next: 'status' },
  queuePaused: { level: 'warn', subject: 'queue', isSent: false, next: 'queues SUBJECT' },
  sharedGroupsUpcoming: { level: 'warn', subject: null, isSent: false, next: 'queues' },
  queueFailing: { level: 'bad', subject: 'queue', isSent: true, next: 'failures --queue SUBJECT' },
  queueStalled: { level: 'bad', subject: 'queue', isSent: true, next: 'queues SUBJECT' },
  queueLate: { level: 'warn', subject: 'queue', isSent: false, next: 'queues SUBJECT' },
  queueFull: { level: 'warn', subject: 'queue', isSent: true, next: 'queues SUBJECT' },
  groupHalted: { level: 'bad', subject: 'queue', isSent: true, next: 'queues SUBJECT' },
} as const satisfies Record<string, AlertKind>;

/** The kind of an alert. It does not change between releases. */
export type AlertCode = keyof typeof ALERT_KINDS;

/** A code that comes from a record may have been written by another release. */
export const isKnownAlertCode = (code: string): code is AlertCode =>
  Object.hasOwn(ALERT_KINDS, code);
