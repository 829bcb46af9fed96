import { type Mutant, mutant, unit } from '../mutant.ts';

/** Bugs that lose a backup, or that hide the lack of a backup. */
export const BACKUPS: readonly Mutant[] = [
  mutant(
    'backups-prune-newer',
    'a former leader deletes what its successor is uploading',
    'src/backups/retention.ts',
    'all.slice(start)',
    'all',
    unit('a former leader that prunes late'),
  ),
  mutant(
    'backups-no-dailies',
    'only the hourly backups are kept',
    'src/backups/retention.ts',
    '[DAY_MS, keep.daily],',
    '',
    unit('the newest 12 backups are kept'),
  ),
  mutant(
    'backups-newest-deleted-first',
    'a locked young object keeps all old backups from expiring',
    'src/backups/retention.ts',
    'upToLatest.toReversed()',
    'upToLatest',
    unit('in a bucket that locks young objects'),
  ),
  mutant(
    'backups-never-overdue',
    'backups stop without an alert',
    'src/manager/alerts/backups.ts',
    'ageMs > getOverdueMs(store.everyMs)',
    'false',
    unit('a backup is overdue after three intervals'),
  ),
  mutant(
    'backups-of-outdated-volume',
    'the request to back up an outdated copy is accepted',
    'src/cluster/commands/backups/volumes.ts',
    'findVolumeProblem(state, volume)',
    'null',
    unit('an outdated volume is not backed up'),
  ),
];
