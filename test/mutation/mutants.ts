import { ATTEMPTS } from './known-bugs/attempt.js';
import { BACKUPS } from './known-bugs/backup.js';
import { DASHBOARD } from './known-bugs/dashboard.js';
import { EXCLUSIVE } from './known-bugs/exclusive.js';
import { IDENTITY } from './known-bugs/identity.js';
import { LEADERSHIP } from './known-bugs/leadership.js';
import { MEMBERSHIP } from './known-bugs/membership.js';
import { NOTIFICATIONS } from './known-bugs/notification.js';
import { OVERLOAD } from './known-bugs/overload.js';
import { PROBATION } from './known-bugs/probation.js';
import { QUEUES } from './known-bugs/queue.js';
import { RAFT } from './known-bugs/raft.js';
import { SCHEDULER } from './known-bugs/scheduler.js';
import { SDK } from './known-bugs/sdk.js';
import { SERVICES } from './known-bugs/service.js';
import { SHELL } from './known-bugs/shell.js';
import { STEPS } from './known-bugs/step.js';
import { ASKED } from './known-bugs/task-option.js';
import { UPGRADE } from './known-bugs/upgrade.js';
import { WORKFLOWS } from './known-bugs/workflow.js';
import type { Mutant } from './mutant.js';

export const MUTANTS: readonly Mutant[] = [
  ...RAFT,
  ...MEMBERSHIP,
  ...SHELL,
  ...SDK,
  ...SCHEDULER,
  ...LEADERSHIP,
  ...OVERLOAD,
  ...IDENTITY,
  ...ASKED,
  ...ATTEMPTS,
  ...EXCLUSIVE,
  ...QUEUES,
  ...DASHBOARD,
  ...UPGRADE,
  ...WORKFLOWS,
  ...SERVICES,
  ...PROBATION,
  ...NOTIFICATIONS,
  ...BACKUPS,
  ...STEPS,
];
