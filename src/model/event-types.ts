import { ROLLOUT_STATES } from './service.js';
import { ROLES } from './access.js';
import { TASK_STATE_CODES } from './event.js';
import type { Command } from './command.js';
import type { TaskState } from './model.js';

/** The states that events can report, by kind of entity. `changed`: the state stayed the same. */
const STATES = {
  task: [...(Object.keys(TASK_STATE_CODES) as TaskState[]), 'changed', 'removed'],
  workflow: ['pending', 'succeeded', 'failed', 'cancelled'],
  node: ['ready', 'draining', 'lost', 'changed', 'removed'],
  queue: ['active', 'paused', 'changed'],
  cluster: ['active', 'paused', 'changed'],
  schedule: ['active', 'paused', 'skipped', 'changed', 'removed'],
  service: [...ROLLOUT_STATES, 'changed', 'removed'],
  instance: ['starting', 'healthy', 'unhealthy', 'stopping'],
  token: [...ROLES, 'changed', 'removed'],
  manager: ['changed'],
  certificate: ['issued'],
  ca: ['changed'],
  recoveryKey: ['changed'],
  timeline: ['changed'],
  version: ['changed'],
  settings: ['changed'],
} as const;

export type EventKind = keyof typeof STATES;
export type EventType = {
  [Kind in EventKind]: `${Kind}.${(typeof STATES)[Kind][number]}`;
}[EventKind];

/** All kinds (`task`) and types (`task.succeeded`). */
export const EVENT_TYPES: readonly string[] = Object.entries(STATES).flatMap(([kind, states]) => [
  kind,
  ...states.map((state) => `${kind}.${state}`),
]);

/** Changes of managers, which are recorded by a `note`. */
export type ManagerAction =
  | 'joinCluster'
  | 'removeManager'
  | 'promoteManager'
  | 'demoteManager'
  | 'moveManager'
  | 'transferLeadership';
/** The type of a command that can change something, a ManagerAction, or another cause. */
export type EventAction =
  | Exclude<Command['type'], 'note' | 'setClock' | 'planVersion' | 'expireOldLeases' | 'tick'>
  | ManagerAction
  | 'voidCommand'
  | 'deadline'
  | 'workflow';

const ACTIONS: Readonly<Record<EventAction, true>> = {
  submit: true,
  cancel: true,
  retry: true,
  pause: true,
  resume: true,
  upsertQueue: true,
  resetQueue: true,
  registerNode: true,
  report: true,
  assign: true,
  setDraining: true,
  loseNode: true,
  removeNode: true,
  timeoutAttempt: true,
  expireLease: true,
  purge: true,
  deleteTask: true,
  updateTask: true,
  upsertSchedule: true,
  removeSchedule: true,
  pauseSchedule: true,
  resumeSchedule: true,
  runSchedule: true,
  triggerSchedule: true,
  catchUpSchedule: true,
  upsertService: true,
  scaleService: true,
  restartService: true,
  rollbackService: true,
  removeService: true,
  reconcileService: true,
  putToken: true,
  removeToken: true,
  login: true,
  logout: true,
  issueCertificate: true,
  addCa: true,
  pruneCa: true,
  setRecoveryKey: true,
  beginTimeline: true,
  setVersion: true,
  updateSettings: true,
  verify: true,
  joinCluster: true,
  removeManager: true,
  promoteManager: true,
  demoteManager: true,
  moveManager: true,
  transferLeadership: true,
  voidCommand: true,
  deadline: true,
  workflow: true,
};
export const EVENT_ACTIONS: readonly string[] = Object.keys(ACTIONS);
