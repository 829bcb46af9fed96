/**
 * Applies the rows of model/options/ to requests, and checks the rules between task options.
 *
 * A row describes one option: its syntax, its default, and the cluster version that it needs.
 */
import { findGatedOption } from '../../cluster/commands/cluster-version.ts';
import { listTmpfsTargets } from '../../model/options/engine.ts';
import {
  findProblem,
  type Problem,
  type Rows,
  storeOptions,
  type Values,
  versionsOf,
} from '../../model/options/option.ts';
import { ROWS_BY_RUN_TYPE } from '../../model/options/run.ts';
import { REQUEST_ROWS } from '../../model/options/task.ts';
import { TASK_OPTIONS } from '../../model/task.ts';
import { type Duration, toMilliseconds } from '../../model/text/durations.ts';
import { toVolumeVariable } from '../../model/volume.ts';
import { fieldError, QuorateError } from '../../protocol/errors.ts';
import { type DurationField, REQUEST_DURATIONS } from '../../protocol/schemas/common.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';
import type { Replica } from '../replica/replica.ts';
import { formatTooEarly } from '../shared/errors.ts';

/** Whether the request is debounced by its unique key. */
export const hasMaxWait = ({ unique }: Pick<TaskRequest, 'unique'>): boolean =>
  typeof unique === 'object' && toMilliseconds(unique?.maxWait ?? 0) > 0;
export const MAX_WAIT_PROBLEM: Problem = {
  path: ['unique', 'maxWait'],
  reason: 'only a single task can be debounced, and not an array, a workflow or one of its members',
};

/** Returns what is wrong with the first invalid option, or null. */
export function validateTaskOptions(request: TaskRequest): Problem | null {
  const problem = findProblem(REQUEST_ROWS, request, timeMs);
  if (problem !== null) return problem;

  const { run, exclusive, leaseDuration, runAt = 0, startDeadline = 0, deadline = 0 } = request;
  const runProblem =
    run.type === 'handler' ? null : findProblem(ROWS_BY_RUN_TYPE[run.type], run, timeMs);
  if (runProblem !== null) return { ...runProblem, path: ['run', ...runProblem.path] };

  if (exclusive === true && run.type === 'handler')
    return {
      path: ['exclusive'],
      reason:
        'only programs and containers can be exclusive, because a handler cannot be killed: fence its writes with its epoch',
    };

  const volumeProblem = request.volumes === undefined ? null : validateVolumes(request);
  if (volumeProblem !== null) return volumeProblem;
  const tmpfsProblem = validateTmpfs(request);
  if (tmpfsProblem !== null) return tmpfsProblem;

  if (request.array !== undefined && hasMaxWait(request)) return MAX_WAIT_PROBLEM;
  const hasCustomLease =
    leaseDuration !== undefined && toMilliseconds(leaseDuration) !== TASK_OPTIONS.leaseDuration;
  if (hasCustomLease && exclusive !== true)
    return { path: ['leaseDuration'], reason: 'it is for exclusive tasks: set exclusive too' };

  if (startDeadline !== 0 && timeMs(startDeadline) <= timeMs(runAt))
    return { path: ['startDeadline'], reason: 'it is not after runAt: the task could never start' };
  if (deadline !== 0 && timeMs(deadline) <= timeMs(runAt))
    return {
      path: ['deadline'],
      reason: 'it is not after runAt: the task could never end in time',
    };
  return null;
}

/** A tmpfs must not take the place of a volume or mount. */
function validateTmpfs({ run, volumes }: TaskRequest): Problem | null {
  if (run.type !== 'container' || run.tmpfs === undefined) return null;

  const normalize = (path: string): string => path.split('/').filter(Boolean).join('/');
  const mounted = [...(volumes ?? []), ...(run.mounts ?? [])];
  const taken = new Set(mounted.map(({ target }) => normalize(target ?? '')));
  for (const [index, target] of listTmpfsTargets(run).entries()) {
    const reason = `a volume, mount or other tmpfs has ${target} too: change one`;
    if (taken.has(normalize(target))) return { path: ['run', 'tmpfs', `${index}`], reason };
    taken.add(normalize(target));
  }
  return null;
}

function validateVolumes({ run, volumes = [] }: TaskRequest): Problem | null {
  const taken = new Set(run.type === 'container' ? run.mounts?.map(({ target }) => target) : []);
  for (const [index, { name, target }] of volumes.entries()) {
    const invalid = (reason: string) => ({ path: ['volumes', `${index}`], reason });
    if (run.type === 'container' && target == null)
      return invalid('a container needs a target for it, such as /data');
    // Both the volume's environment variable and its path must be unique.
    for (const key of [toVolumeVariable(name), target ?? name]) {
      if (taken.has(key)) return invalid(`another volume or mount has ${key} too: change one`);
      taken.add(key);
    }
  }
  return null;
}

/**
 * The options that a request gives, in their stored form, but with points in time as dates. Throws
 * QuorateError `invalidRequest` or `upgradeUnfinished`, with `root` before the field's path.
 */
export function parseOptions<Table extends Rows>(
  { state: { version } }: Replica,
  rows: Table,
  request: object,
  root = '',
): Partial<Values<Table>> {
  const problem = findProblem(rows, request, timeMs);
  if (problem !== null) throw fieldError(problem.path, problem.reason, root);

  const gatedOption = findGatedOption(request, version.number, { options: versionsOf(rows) });
  if (gatedOption !== null)
    throw new QuorateError('upgradeUnfinished', formatTooEarly(gatedOption, version));
  return storeOptions({}, rows, request, timeMs);
}

/** Returns milliseconds. Throws QuorateError `invalidRequest`. */
export function requireDuration(field: DurationField, value: Duration = 0): number {
  const problem = REQUEST_DURATIONS[field].check?.(value, timeMs);
  if (problem) throw fieldError([field], problem.reason, '');
  return toMilliseconds(value);
}

/** 2001-09-09T01:46:40Z: a smaller number is a time in seconds. */
const MIN_TIMESTAMP_MS = 1e12;
const ISO_TIME = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d(:\d\d(\.\d{1,9})?)?(Z|[+-]\d\d:\d\d)$/;

/** Returns milliseconds since 1970, 0 for no time, or NaN for an invalid or implausible one. */
export function timeMs(time: number | string): number {
  if (typeof time === 'number')
    return time === 0 || time >= MIN_TIMESTAMP_MS ? Math.ceil(time) : Number.NaN;

  const date = ISO_TIME.exec(time)?.[1];
  if (date === undefined) return Number.NaN;
  // Date.parse takes February 30th for March 2nd.
  const isRealDay = new Date(Date.parse(date)).toJSON()?.startsWith(date);
  if (!isRealDay) return Number.NaN;

  const ms = Date.parse(time);
  return ms >= MIN_TIMESTAMP_MS ? ms : Number.NaN;
}
