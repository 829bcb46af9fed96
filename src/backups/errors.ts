import type { BackupName } from '../model/backups/store.ts';
import { QuorateError } from '../protocol/errors.ts';

export const backupDamaged = ({ id }: BackupName, reason: string): QuorateError =>
  new QuorateError(
    'backupDamaged',
    `the backup ${id} is damaged: ${reason}. Choose another backup from quorate backup list, and name it by its id`,
  );
