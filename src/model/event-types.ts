/*
 * The names that appear in the event log (event.ts). An event's *type* says what has happened, as
 * in `task.cancelled`. Its *action* says what has caused that, such as the command `cancel`.
 */

import { ROLES } from './access/credentials.ts';
import type { Command } from './command.ts';
import { DEPLOYMENT_STATES } from './deployment.ts';
import { HEALTH_STATES, ROLLOUT_STATES } from './service.ts';
import { TASK_STATES } from './task.ts';

const TASK_EVENTS = [...TASK_STATES, 'changed', 'removed'] as const;

/** The states that events can report, by kind of entity. `changed`: the state stayed the same. */
const STATES = {
  task: [...TASK_EVENTS, 'preempted'],
  workflow: ['pending', 'succeeded', 'failed', 'cancelled', 'changed', 'removed'],
  node: ['ready', 'draining', 'lost', 'changed', 'removed'],
  queue: ['active', 'paused', 'changed'],
  group: ['active', 'paused'],
  cluster: ['active', 'paused', 'changed'],
  schedule: ['active', 'paused', 'skipped', 'changed', 'removed'],
  service: [...ROLLOUT_STATES, 'changed', 'removed'],
  deployment: [...DEPLOYMENT_STATES, 'changed'],
  instance: [...TASK_EVENTS, ...HEALTH_STATES, 'exec'],
  rollout: TASK_EVENTS,
  backupTask: TASK_EVENTS,
  volume: ['creating', 'created', 'deleting', 'changed'],
  secret: ['set', 'reverted', 'changed', 'removed'],
  channel: ['set', 'muted', 'unmuted', 'changed', 'removed'],
  registry: ['changed'],
  token: [...ROLES, 'changed', 'removed'],
  manager: ['changed'],
  certificate: ['issued'],
  ca: ['changed'],
  recoveryKey: ['changed'],
  backupStore: ['changed'],
  backup: ['changed'],
  timeline: ['changed'],
  version: ['changed'],
  settings: ['changed'],
} as const;

/** The kind of entity that an event is about, such as `task` or `node`. */
export type EventKind = keyof typeof STATES;
/** `KIND.STATE`, such as `task.succeeded` or `node.lost`. */
export type EventType = {
  [Kind in EventKind]: `${Kind}.${(typeof STATES)[Kind][number]}`;
}[EventKind];

/** All kinds (`task`) and types (`task.succeeded`). */
export const EVENT_TYPES: readonly string[] = Object.entries(STATES).flatMap(([kind, states]) => [
  kind,
  ...states.map((state) => `${kind}.${state}`),
]);

/** Changes of managers. They happen outside the state, so the command `note` records them. */
export const MANAGER_ACTIONS = [
  'joinCluster',
  'removeManager',
  'promoteManager',
  'demoteManager',
  'moveManager',
  'transferLeadership',
  'becomeLeader',
] as const;
export type ManagerAction = (typeof MANAGER_ACTIONS)[number];
/** The causes of events that are neither a command nor a change of a manager. */
export const OTHER_ACTIONS = [
  'voidCommand',
  'deadline',
  'workflow',
  'exec',
  'deploy',
  'setRegistry',
  'testChannel',
] as const;
/** The type of a command that can change something, a ManagerAction, or another cause. */
export type EventAction =
  | Exclude<
      Command['type'],
      | 'note'
      | 'applyManifest'
      | 'setClock'
      | 'planVersion'
      | 'expireOldLeases'
      | 'recordBackup'
      | 'recordChannel'
      | 'tick'
    >
  | ManagerAction
  | (typeof OTHER_ACTIONS)[number];
