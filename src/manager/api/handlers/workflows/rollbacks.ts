/** Refuses a retry after a workflow's rollback, while the cluster has the previous version. */

import { checkRollback } from '../../../../cluster/commands/workflows/rollbacks.ts';
import { hasRule } from '../../../../model/versions.ts';

/** The leader makes the check that `apply` leaves out until an upgrade is finished. */
export const checkRollbackDuringUpgrade: typeof checkRollback = (reader, task, command) =>
  hasRule(reader.state, 'retriesAfterRollback') ? null : checkRollback(reader, task, command);
