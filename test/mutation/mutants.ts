import { ATTEMPTS } from './known-bugs/attempt.ts';
import { BACKUPS } from './known-bugs/backup.ts';
import { DASHBOARD } from './known-bugs/dashboard.ts';
import { EXCLUSIVE } from './known-bugs/exclusive.ts';
import { IDENTITY } from './known-bugs/identity.ts';
import { LEADERSHIP } from './known-bugs/leadership.ts';
import { MEMBERSHIP } from './known-bugs/membership.ts';
import { NOTIFICATIONS } from './known-bugs/notification.ts';
import { OVERLOAD } from './known-bugs/overload.ts';
import { PROBATION } from './known-bugs/probation.ts';
import { QUEUES } from './known-bugs/queue.ts';
import { RAFT } from './known-bugs/raft.ts';
import { SCHEDULER } from './known-bugs/scheduler.ts';
import { SDK } from './known-bugs/sdk.ts';
import { SERVICES } from './known-bugs/service.ts';
import { SHELL } from './known-bugs/shell.ts';
import { STEPS } from './known-bugs/step.ts';
import { ASKED } from './known-bugs/task-option.ts';
import { UPGRADE } from './known-bugs/upgrade.ts';
import { WORKFLOWS } from './known-bugs/workflow.ts';
import type { Mutant } from './mutant.ts';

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
