import { ATTEMPTS } from './attempt-mutants.js';
import { BACKUPS } from './backup-mutants.js';
import { DASHBOARD } from './dashboard-mutants.js';
import { EXCLUSIVE } from './exclusive-mutants.js';
import { IDENTITY } from './identity-mutants.js';
import { LEADERSHIP } from './leadership-mutants.js';
import { MEMBERSHIP } from './membership-mutants.js';
import type { Mutant } from './mutant.js';
import { NOTIFICATIONS } from './notification-mutants.js';
import { OVERLOAD } from './overload-mutants.js';
import { PROBATION } from './probation-mutants.js';
import { QUEUES } from './queue-mutants.js';
import { RAFT } from './raft-mutants.js';
import { SCHEDULER } from './scheduler-mutants.js';
import { SDK } from './sdk-mutants.js';
import { SERVICES } from './service-mutants.js';
import { SHELL } from './shell-mutants.js';
import { STEPS } from './step-mutants.js';
import { ASKED } from './task-option-mutants.js';
import { UPGRADE } from './upgrade-mutants.js';
import { WORKFLOWS } from './workflow-mutants.js';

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
