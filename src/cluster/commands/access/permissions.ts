/*
 * A token can be limited to certain queues (its `scope`), or to tasks that run handlers
 * (`handlersOnly`). A command carries these limits of its caller, and its row in table.ts names one
 * of the checks below. Each check returns null if the command may be applied. A target in a queue
 * outside the scope is reported as not found.
 */

import { checkRestrictions } from '../../../model/access/permissions.ts';
import { canSee, inScope, toScope } from '../../../model/access/scope.ts';
import type { Command, CommandOf, Rejection, Subject } from '../../../model/command.ts';
import { scheduleId, taskId } from '../../../model/ids.ts';
import { listSecretIds, toSecretOwner } from '../../../model/secret.ts';
import type { TaskSpec } from '../../../model/task.ts';
import { checkApplication } from '../../queries/deployments/applications.ts';
import { findTask } from '../../queries/views.ts';
import type { Reader } from '../../queries/workflows/workflows.ts';
import { getQueueSettings } from '../../state/queues/table.ts';
import { resolveSettings } from '../queues/settings.ts';

/** A task that does not exist passes, so that the command itself can report that. */
export function checkTask(
  { state, lookup }: Reader,
  command: Command,
  { id }: Subject,
): Rejection | null {
  const spec = findTask(state, taskId(id), lookup);
  if (spec === null) return null;
  return canSee(toScope(command.scope), spec)
    ? checkRun(state, command, spec, 'task', id)
    : { code: 'taskNotFound', taskId: taskId(id) };
}

export function checkSchedule(
  { state }: Reader,
  command: Command,
  { id }: Subject,
): Rejection | null {
  const spec = state.schedules.get(scheduleId(id))?.task;
  if (spec === undefined) return null;
  if (canSee(toScope(command.scope), spec)) return checkRun(state, command, spec, 'schedule', id);
  return command.type === 'upsertSchedule'
    ? outOfScope(`the existing schedule ${id}`)
    : { code: 'scheduleNotFound', id: scheduleId(id) };
}

/** Checks that the caller may run such a task, and may use the task's secrets. */
export function checkRun(
  state: Reader['state'],
  command: Command,
  spec: TaskSpec,
  kind: 'task' | 'schedule',
  id: string,
): Rejection | null {
  const denial = checkRestrictions(command, spec);
  // All secrets of a task belong to one application, so the first secret tells which.
  const [owner] = listSecretIds(spec.options).map(toSecretOwner);
  if (denial === null) return owner ? checkApplication(state, toScope(command.scope), owner) : null;
  return denial.code === 'scope'
    ? outOfScope(denial.subject)
    : { code: 'permissionDenied', kind, id, ...(owner && { usesSecret: true }) };
}

export function checkService(
  { state }: Reader,
  { scope }: Command,
  { id }: Subject,
): Rejection | null {
  const service = state.services.byId.get(id);
  if (!service || !inScope(toScope(scope), service.queue)) return { code: 'serviceNotFound', id };
  // All versions count, because a rollback can return to any of them.
  const usesSecret = service.versions.some(({ secrets }) => secrets !== undefined);
  return usesSecret ? checkApplication(state, toScope(scope), service.application as string) : null;
}

export const checkSecret = (
  { state }: Reader,
  { scope }: Command,
  { id }: Subject,
): Rejection | null => checkApplication(state, toScope(scope), toSecretOwner(id));

export function checkServiceUpsert(
  { state }: Reader,
  { scope, settings: { id, queue } }: CommandOf<'upsertService'>,
): Rejection | null {
  const existing = state.services.byId.get(id);
  if (existing && !inScope(toScope(scope), existing.queue))
    return outOfScope(`the existing service ${id}`);
  return inScope(toScope(scope), queue) ? null : outOfScope(`queue ${queue}`);
}

export function checkVolume(
  _: Reader,
  { scope, type }: Command,
  { id }: Subject,
): Rejection | null {
  if (inScope(toScope(scope), id)) return null;
  return type === 'createVolume' ? outOfScope(`volume ${id}`) : { code: 'volumeNotFound', id };
}

/** For a command about one queue or, like a pause of all tasks, about the cluster. */
export function checkQueue(
  reader: Reader,
  command: Command,
  { kind, id }: Subject,
): Rejection | null {
  if (kind !== 'queue') return checkCluster(reader, command);
  return inScope(toScope(command.scope), id) ? null : outOfScope(`queue ${id}`);
}

/** Joining or leaving a shared limit needs the queue that has the limit in the scope too. */
export function checkQueueChange(
  reader: Reader,
  command: CommandOf<'upsertQueue' | 'resetQueue'>,
  subject: Subject,
): Rejection | null {
  const denial = checkQueue(reader, command, subject);
  if (denial !== null) return denial;

  const { state } = reader;
  const before = getQueueSettings(state.queues, command.name).limitedBy;
  const after = command.type === 'resetQueue' ? null : resolveSettings(state, command).limitedBy;
  if (before === after) return null;

  const isForeign = (name: string | null) =>
    name !== null && !inScope(toScope(command.scope), name);
  if (isForeign(before))
    return outOfScope(`queue ${before}, whose limit ${command.name} would leave (limitedBy)`);
  return isForeign(after) ? outOfScope(`queue ${after} (limitedBy)`) : null;
}

/** A limited token obtains certificates only for workers. */
export const checkCertificate = (
  reader: Reader,
  command: CommandOf<'issueCertificate'>,
): Rejection | null => (command.worker === undefined ? checkCluster(reader, command) : null);

export const checkCluster = (_reader: Reader, { scope }: Command): Rejection | null =>
  scope === undefined ? null : outOfScope('the whole cluster');

const outOfScope = (subject: string): Rejection => ({ code: 'outOfScope', subject });
