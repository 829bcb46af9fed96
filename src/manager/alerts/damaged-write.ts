import { type LastWrite, readLastWrite } from '../../../storage/torn-tails.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import type { WallTime } from '../../model/time.ts';
import type { ManagerConfig } from '../shared/config.ts';

/** How long the alert lasts if a loss is unlikely or impossible. */
const WARNING_MS = 86_400_000;

const REMEDY =
  'submit the tasks from around that time again with the same ids (tasks that still exist are skipped), and repeat any other change from that time, such as revoking a token';
const FINDINGS: Record<LastWrite['verdict'], string> = {
  corrected:
    'had a flipped bit, which was corrected. Nothing is lost. Make a backup, and check the disk',
  incomplete: `was incomplete, and was dropped. A crash can cause that, and then nothing is lost. If the disk caused it, ${REMEDY}`,
  garbled: `was unreadable, and was dropped. It may have been acknowledged: ${REMEDY}`,
};

/** Returns the alert about a damaged last write before a crash, or null. Reads from the disk. */
export function readLastWriteAlert(
  { directory, name }: Pick<ManagerConfig, 'directory' | 'name'>,
  isOnlyVoter: boolean,
  now: WallTime,
): Alert | null {
  const found = readLastWrite(directory);
  if (found === null) return null;

  const { verdict, writtenAt, foundAt, path } = found;
  // Other voters restore what was dropped.
  if (verdict !== 'corrected' && !isOnlyVoter) return null;
  if (verdict !== 'garbled' && now - (foundAt as WallTime) > WARNING_MS) return null;

  const text = `The last write of manager ${name} before a crash, at ${writtenAt}, ${FINDINGS[verdict]}. To end this alert, delete ${path}.`;
  const alert = createAlert('lastWriteDamaged', name, text);
  return verdict === 'garbled' ? alert : { ...alert, level: 'warn' };
}
