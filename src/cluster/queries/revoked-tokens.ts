/*
 * Revoking a token stops nothing that the token has stored, so that replacing a token stops no work.
 * But if the token was stolen, an admin must find all of that work. This file lists every record
 * that the token has stored, and that can still run code.
 */

import { LEFTOVER_MOMENTS, type Leftover } from '../../model/access/credentials.ts';
import {
  type DeploymentHistory,
  type FormerSchedule,
  type FormerService,
  findInterruptedRollback,
  getLatest,
} from '../../model/deployment.ts';
import type { Service } from '../../model/service.ts';
import type { ClusterState } from '../state/state.ts';

const MAX_LISTED_TASKS = 1000;

export interface RevokedToken {
  readonly id: string;
  /** Whether the `author` of a deployment stands for this token. */
  isAuthor(author: string): boolean;
}

/** Each record is listed once, with its most urgent moment. PERF: O(tasks + services + schedules). */
export function listLeftovers(state: ClusterState, token: RevokedToken) {
  const taskIds = listTaskIds(state, token.id);
  const all: Leftover[] = [
    ...listStoredRecords(state, token.id),
    ...[...state.deployments.byApplication.values()].flatMap((history) => [
      ...listInHistory(history, token),
    ]),
    ...taskIds.slice(0, MAX_LISTED_TASKS).map((id) => ({ kind: 'task', id, runs: 'now' }) as const),
  ];

  const byRecord = new Map<string, Leftover>();
  for (const moment of LEFTOVER_MOMENTS) {
    for (const leftover of all.filter(({ runs }) => runs === moment)) {
      const key = `${leftover.kind} ${leftover.id}`;
      if (!byRecord.has(key)) byRecord.set(key, leftover);
    }
  }

  const leftovers = [...byRecord].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, each]) => each);
  return { leftovers, unlistedTasks: Math.max(0, taskIds.length - MAX_LISTED_TASKS) };
}

/** Members and instances are left out, because they end with their workflow or their service. */
function listTaskIds({ tasks }: ClusterState, tokenId: string): string[] {
  const ids: string[] = [];
  for (const { id, options, own } of tasks.values()) {
    const isPart = options.serviceId !== null || own.links?.parent !== undefined;
    if (options.tokenId === tokenId && !isPart) ids.push(id);
  }
  return ids;
}

function* listStoredRecords(state: ClusterState, tokenId: string): Generator<Leftover> {
  for (const service of state.services.byId.values()) {
    const versions = service.isRemoving ? [] : service.versions;
    for (const version of versions.filter((each) => each.tokenId === tokenId))
      yield { kind: 'service', id: service.id, runs: getMoment(state, service, version.number) };
  }
  for (const { id, task } of state.schedules.values()) {
    if (task.options.tokenId === tokenId) yield { kind: 'schedule', id, runs: 'now' };
  }
  for (const record of state.volumes.backups.values()) {
    if (record.tokenId === tokenId) yield { kind: 'backupCommands', id: record.name, runs: 'now' };
  }
}

/** A failed rollout returns to the stable version by itself, so that version counts as running. */
function getMoment({ services }: ClusterState, service: Service, version: number) {
  const instances = [...services.instancesOf(service.id).values()];
  const inUse = [service.version, service.stableVersion, ...instances.map((each) => each.version)];
  return inUse.includes(version) ? 'now' : 'afterRollback';
}

function* listInHistory(history: DeploymentHistory, token: RevokedToken): Generator<Leftover> {
  const { application, plan, steps } = history;
  for (const { schedule } of plan?.schedules ?? []) {
    if (schedule.task.options.tokenId === token.id)
      yield { kind: 'schedule', id: schedule.id, runs: 'withDeployment' };
  }
  // If the deployment fails, its services return to these versions.
  yield* listFormer(plan?.former ?? [], [], token.id, 'withDeployment');

  // A rollback that a file has interrupted resumes if that file's deployment fails.
  const interrupted = findInterruptedRollback(history);
  const resumesTo = interrupted?.rollbackTo ?? Number.POSITIVE_INFINITY;
  for (const { number, services, schedules } of steps) {
    const runs = number >= resumesTo ? 'withDeployment' : 'afterRollback';
    yield* listFormer(services, schedules, token.id, runs);
  }

  // A rollback runs definitions that other tokens have stored, but this token has chosen them.
  const latest = getLatest(history);
  const isRollingBack = latest.state === 'progressing' && latest.rollbackTo !== null;
  const rollback = isRollingBack ? latest : interrupted;
  if (rollback && token.isAuthor(rollback.author))
    yield { kind: 'rollback', id: application, runs: isRollingBack ? 'now' : 'withDeployment' };
}

function* listFormer(
  services: readonly FormerService[],
  schedules: readonly FormerSchedule[],
  tokenId: string,
  runs: Leftover['runs'],
): Generator<Leftover> {
  for (const { id, before } of services) {
    if (before?.tokenId === tokenId) yield { kind: 'service', id, runs };
  }
  for (const { id, before } of schedules) {
    if (before?.task.options.tokenId === tokenId) yield { kind: 'schedule', id, runs };
  }
}
