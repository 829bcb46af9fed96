/** The codes of the alerts, each with its usual level (docs/operations/alerts.md). */
export const ALERT_LEVELS = {
  noLeader: 'bad',
  bootstrapping: 'warn',
  managerSilent: 'bad',
  managerRepairing: 'warn',
  lastWriteDamaged: 'bad',
  stateDiverged: 'bad',
  stateMismatch: 'bad',
  clockSkewed: 'warn',
  flagsDiffer: 'warn',
  controllerDisabled: 'warn',
  secretsNotBackedUp: 'warn',
  backupFailing: 'bad',
  diskLow: 'warn',
  snapshotTooLarge: 'bad',
  disksFull: 'bad',
  stateNearlyFull: 'warn',
  heapTooSmall: 'warn',
  payloadStorageNearlyFull: 'warn',
  nodesSilent: 'warn',
  nodeLost: 'bad',
  nodeDegraded: 'bad',
  nodeFailing: 'warn',
  firewallMissing: 'warn',
  memoryLimitUnenforced: 'warn',
  volumeDataLeft: 'warn',
  nodeDiskLow: 'warn',
  noNodeReady: 'warn',
  taskUnschedulable: 'bad',
  taskStuck: 'warn',
  tasksFailed: 'warn',
  workflowFailed: 'bad',
  scheduleFailing: 'bad',
  serviceDegraded: 'bad',
  serviceBlocked: 'warn',
  proxySilent: 'bad',
  serviceMemoryHigh: 'warn',
  spreadUneven: 'warn',
  imageVolumeNotKept: 'warn',
  rolloutFailed: 'bad',
  rolloutRolledBack: 'warn',
  clusterPaused: 'warn',
  queuePaused: 'warn',
  queueFailing: 'bad',
  queueLate: 'warn',
  queueFull: 'warn',
  groupHalted: 'bad',
} as const;
/** The kind of an alert. It does not change between releases. */
export type AlertCode = keyof typeof ALERT_LEVELS;

/** A problem that needs a person. `code` and `subject` together identify it. */
export interface Alert {
  /** The kind of problem, such as `serviceDegraded`. */
  readonly code: AlertCode;
  /** The name or id of what is affected. Null for the whole cluster, or for several things. */
  readonly subject: string | null;
  /** `bad` if something is broken, and `warn` if it only deserves a look. */
  readonly level: 'bad' | 'warn';
  /** What happened and what to do, for people. Its words and numbers can change. */
  readonly text: string;
  /** The page of the dashboard with details: its address without the first slash. */
  readonly about: string | null;
}

export const createAlert = (
  code: AlertCode,
  subject: string | null,
  text: string,
  about: string | null = null,
): Alert => ({ code, subject, level: ALERT_LEVELS[code], text, about });

export const isSameAlert = (a: Alert, b: Alert): boolean =>
  a.code === b.code && a.subject === b.subject;

/** Sorts the worse level first. */
export const compareAlerts = (a: Alert, b: Alert): number =>
  Number(b.level === 'bad') - Number(a.level === 'bad');
