import type { ServerId } from '../../../raft/ids.ts';
import {
  DEFAULT_TASK_RETENTION_MS,
  formatDurationFlag,
  type ManagerSettings,
  toFlag,
} from './config.ts';

/** The flags that decide what the whole cluster keeps or allows. 0 means that a flag is absent. */
export const getClusterFlags = ({ limits, tokens, backups }: ManagerSettings) => ({
  taskRetentionMs: limits.taskRetentionMs ?? DEFAULT_TASK_RETENTION_MS,
  keepsFailures: Number(limits.taskRetentionMs === null),
  maxFinishedTasks: limits.maxFinishedTasks,
  retryWindowMs: limits.retryWindowMs,
  tokens: Number(tokens === true),
  backupEveryMs: backups?.everyMs ?? 0,
  backupKeep: backups?.keep ?? 0,
});

export type ClusterFlag = keyof ReturnType<typeof getClusterFlags>;
/** What a manager reports. Another release may know other flags. */
export type ClusterFlags = Readonly<Partial<Record<ClusterFlag, number>>>;

export interface ManagerFlags {
  readonly id: ServerId;
  readonly name: string;
  /** Whether the manager has reported in the last seconds. If not, `flags` are its stored flags. */
  readonly isRunning: boolean;
  /** Null if the manager has never reported. */
  readonly flags: ClusterFlags | null;
}

/** The largest value that any of the managers has reported, or 0. */
export const getLargest = (managers: readonly ManagerFlags[], flag: ClusterFlag): number =>
  Math.max(0, ...managers.map(({ flags }) => flags?.[flag] ?? 0));

const LARGEST = 'the largest applies';
/** What happens while the managers differ in a flag. Each text ends the warning below. */
const CONSEQUENCES: Record<ClusterFlag, string> = {
  taskRetentionMs: LARGEST,
  keepsFailures: 'failed tasks do not expire',
  maxFinishedTasks: LARGEST,
  retryWindowMs: LARGEST,
  tokens: 'a manager that runs without this flag accepts requests that have no token',
  backupEveryMs:
    'whether backups are made depends on which managers are running and which manager is the leader',
  backupKeep: LARGEST,
};

/** Describes each flag whose value differs between the managers. */
export function findDifferences(managers: readonly ManagerFlags[]) {
  const differences = (Object.keys(CONSEQUENCES) as ClusterFlag[]).flatMap((flag) => {
    const known = managers.flatMap(({ name, flags }) => {
      const value = flags?.[flag];
      // A manager without backups is reported once, for `--backup-every`.
      return value === undefined || (flag === 'backupKeep' && value === 0) ? [] : { name, value };
    });
    if (new Set(known.map(({ value }) => value)).size < 2) return [];
    const values = known.map(({ name, value }) => `${name}: ${formatValue(flag, value)}`);
    const shown = toFlag(flag === 'keepsFailures' ? 'taskRetentionMs' : flag);
    return {
      flag: shown,
      text: `The managers differ in ${shown} (${values.join(', ')}): restart them with the same value. Until then, ${CONSEQUENCES[flag]}.`,
    };
  });
  // Two rows describe `--task-retention`, and one warning about a flag is enough.
  return differences.filter(({ flag }, index) => flag !== differences[index - 1]?.flag);
}

function formatValue(flag: ClusterFlag, value: number): string {
  if (flag === 'keepsFailures') return value === 0 ? 'set' : 'not set';
  if (flag === 'tokens') return value === 0 ? 'off' : 'on';
  if (flag === 'backupEveryMs' && value === 0) return 'off';
  return flag.endsWith('Ms') ? formatDurationFlag(value) : String(value);
}
