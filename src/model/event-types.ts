import { ROLES } from './access.js';
import { TASK_STATE_CODES } from './event.js';
import type { Command } from './command.js';
import type { TaskState } from './model.js';

/**
 * The states that each kind of thing can change to in the record of changes. `changed` means that
 * its state stayed the same. Filters accept only these.
 */
const STATES = {
  task: [...(Object.keys(TASK_STATE_CODES) as TaskState[]), 'changed'],
  node: ['ready', 'draining', 'lost', 'changed', 'removed'],
  handler: ['active', 'paused'],
  cluster: ['active', 'paused', 'changed'],
  schedule: ['active', 'paused', 'changed', 'removed'],
  token: [...ROLES, 'changed', 'removed'],
  manager: ['changed'],
  certificate: ['issued'],
  authority: ['changed'],
  authorities: ['changed'],
  recoveryKey: ['changed'],
  era: ['changed'],
  version: ['changed'],
  settings: ['changed'],
} as const;

export type ChangeKind = keyof typeof STATES;
export type ChangeType = {
  [Kind in ChangeKind]: `${Kind}.${(typeof STATES)[Kind][number]}`;
}[ChangeKind];

/** All kinds (`task`) and types (`task.succeeded`). */
export const CHANGE_TYPES: readonly string[] = Object.entries(STATES).flatMap(([kind, states]) => [
  kind,
  ...states.map((state) => `${kind}.${state}`),
]);

/** Changes of managers, which are recorded by a `note`. */
export type ManagerVerb =
  | 'removeManager'
  | 'promoteManager'
  | 'demoteManager'
  | 'moveManager'
  | 'transferLeadership';
/** The type of a command that can change something, a ManagerVerb, or `deadline`. */
export type ChangeVerb =
  | Exclude<Command['type'], 'note' | 'setClock' | 'planVersion' | 'tick'>
  | ManagerVerb
  | 'deadline';

const VERBS: Readonly<Record<ChangeVerb, true>> = {
  submit: true,
  cancel: true,
  retry: true,
  pause: true,
  resume: true,
  registerNode: true,
  report: true,
  assign: true,
  setDraining: true,
  loseNode: true,
  removeNode: true,
  timeoutAttempt: true,
  forget: true,
  putSchedule: true,
  removeSchedule: true,
  pauseSchedule: true,
  resumeSchedule: true,
  runSchedule: true,
  putToken: true,
  removeToken: true,
  login: true,
  logout: true,
  issueCertificate: true,
  putAuthority: true,
  dropAuthorities: true,
  setRecoveryKey: true,
  beginEra: true,
  setVersion: true,
  updateSettings: true,
  removeManager: true,
  promoteManager: true,
  demoteManager: true,
  moveManager: true,
  transferLeadership: true,
  deadline: true,
};
export const CHANGE_VERBS: readonly string[] = Object.keys(VERBS);
