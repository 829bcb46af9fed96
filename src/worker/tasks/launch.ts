/**
 * Hands an attempt to its executor, with its secrets, its volumes and the hooks for its reports.
 */

import { describeUnset, isSecretId, toSecretName } from '../../model/secret.ts';
import type { InstanceStatus } from '../../model/service.ts';
import type { ArchiveFields } from '../../model/tasks/archive.ts';
import type { VolumeTaskHost } from '../backups/context.ts';
import { createVolumeTaskExecutor } from '../backups/task.ts';
import { getPatterns } from '../executors/collect.ts';
import {
  codedFailure,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  failure,
  finishedAttempt,
  type RunningAttempt,
  safeString,
  toReportedResult,
} from '../executors/executor.ts';
import { SecretMask } from '../executors/secret-mask.ts';
import type { Secrets } from '../resources/secrets.ts';
import { InstanceAttempt, type InstanceHost } from '../services/instance.ts';
import { startPreflight } from '../services/preflight.ts';
import type { Volumes } from '../volumes/volumes.ts';
import type { Attempt } from './attempt.ts';
import type { TaskLogs } from './logs.ts';
import { fetchResults } from './results.ts';
import type { SentFiles } from './sent-files.ts';
import { type HistoryOptions, RemoteHistory } from './step-history.ts';

/** The executor for each type of `run`. */
export interface Executors {
  /** Runs programs. */
  readonly exec?: Executor;
  /** Runs containers. */
  readonly container?: Executor;
  /** Runs handlers. */
  readonly handler?: Executor;
}

export interface LaunchOptions extends HistoryOptions {
  /** Hides the secrets of the service in which this worker runs. Null if there are none. */
  readonly serviceMask: SecretMask | null;
  readonly executors: Executors;
  readonly logs: TaskLogs;
  /** Returns null if this worker has no secrets. */
  readonly secrets: () => Pick<Secrets, 'read' | 'readFile'> | null;
  readonly instanceHost: InstanceHost;
  readonly volumes: Volumes;
  readonly sentFiles: SentFiles;
}

const MAX_HEALTH_CHARS = 500;

/** The command does not start, because its work would be lost. Another node may take the task. */
const NO_FILE_STORE: ExecutionOutcome = {
  ...codedFailure(
    'collectFailed',
    'this worker cannot keep files: give it a --data-dir, and a --max-log-size above 0',
  ),
  rejected: true,
};

export const executorFailure = ({ assignment }: Attempt, error: unknown): ExecutionOutcome =>
  failure(`the ${assignment.run.type} executor failed: ${safeString(error)}`);

/** Never throws. An attempt that cannot start is returned as already failed. */
export function launch(attempt: Attempt, options: LaunchOptions): RunningAttempt {
  const { type } = attempt.assignment.run;
  // A volume task is a backup or a restore. A reservation is a thread or process that was set aside
  // for this attempt, and acts as its executor.
  const executor = attempt.assignment.volumeTask
    ? createVolumeTaskExecutor(toVolumeTaskHost(options))
    : (attempt.reservation ?? options.executors[type]);

  try {
    // The secrets come first, because the hooks need the attempt's mask.
    const secretsFailure = attachSecrets(attempt, options);
    const hooks = createHooks(attempt, options);
    if (executor === undefined)
      return finishedAttempt(
        failure(`this worker does not run ${type} tasks: constrain the task to nodes that do`),
      );
    if (secretsFailure !== null) return finishedAttempt(secretsFailure);
    if (options.logs.files === null && getPatterns(attempt.assignment).length > 0)
      return finishedAttempt(NO_FILE_STORE);
    return execute(attempt, executor, hooks, options);
  } catch (error) {
    // Executors must not throw. If one does, only this attempt fails, not the worker.
    return finishedAttempt(executorFailure(attempt, error));
  }
}

/** Stands in for a running attempt until `launch` has returned, and keeps the requests to stop. */
export class StartingAttempt implements RunningAttempt {
  static readonly #never = new Promise<never>(() => {});
  readonly done = StartingAttempt.#never;
  readonly #stops: Parameters<RunningAttempt['stop']>[] = [];

  stop(...request: Parameters<RunningAttempt['stop']>): void {
    this.#stops.push(request);
  }

  handOver(run: RunningAttempt): void {
    for (const request of this.#stops) run.stop(...request);
  }
}

const toVolumeTaskHost = (options: LaunchOptions): VolumeTaskHost => ({
  volumes: options.volumes,
  instanceHost: options.instanceHost,
  leader: options.resultSource(),
  findExecutor: ({ run }) => options.executors[run.type],
  readSecrets: (assignment) => readSecretValues({ assignment }, options),
});

export function openHistory(attempt: Attempt, options: LaunchOptions): RemoteHistory {
  attempt.history ??= new RemoteHistory(attempt.assignment, options);
  return attempt.history;
}

function createHooks(attempt: Attempt, options: LaunchOptions): ExecutorHooks {
  const { outbox, logs, resultSource } = options;
  const { assignment, resultRequests, mask } = attempt;
  const { taskId, epoch } = assignment;
  const { archiveSha256 } = assignment.run as ArchiveFields;
  const { files } = logs;
  const output = logs.begin(assignment);
  if (mask !== null) output.mask(mask);

  return {
    progress: (fraction, message, data) => {
      if (!attempt.isSuperseded)
        outbox.running(taskId, epoch, {
          fraction,
          message: message === null ? null : (mask?.text(message) ?? message),
          ...(data !== undefined && { data }),
        });
    },
    onStuck: ({ result, bytes }) => outbox.stuck(taskId, epoch, toReportedResult(result), bytes),
    output,
    readResults:
      resultRequests === null || !assignment.hasResults
        ? undefined
        : (cursor) => fetchResults(resultSource(), assignment, cursor, resultRequests.signal),
    readSent:
      resultRequests === null || archiveSha256 == null
        ? undefined
        : (signal = resultRequests.signal) =>
            options.sentFiles.read(assignment, archiveSha256, signal),
    resume: (resumedId, resumedEpoch, write) => void outbox.write(resumedId, resumedEpoch, write),
    openHistory: () => openHistory(attempt, options),
    storeFiles:
      files === null
        ? undefined
        : (entries, hasFailed) => files.store({ taskId, epoch, hasFailed }, entries),
  };
}

/**
 * Starts a preflight (the test of a service's new version), a plain task or a service's instance.
 */
function execute(
  attempt: Attempt,
  baseExecutor: Executor,
  hooks: ExecutorHooks,
  { outbox, volumes, instanceHost }: LaunchOptions,
): RunningAttempt {
  const { assignment, resources, mask } = attempt;
  const { taskId, epoch, instance } = assignment;
  if (assignment.preflight)
    return startPreflight(assignment, baseExecutor, hooks, resources, instanceHost);

  const executor = assignment.volumes
    ? volumes.wrap(baseExecutor, attempt.isAdopted)
    : baseExecutor;
  if (instance === undefined) return executor.start(assignment, hooks, resources);

  const report = ({ message, ...status }: InstanceStatus, onAccepted?: () => void): void => {
    const masked = message && (mask?.text(message) ?? message).slice(0, MAX_HEALTH_CHARS);
    if (!attempt.isSuperseded)
      outbox.health(taskId, epoch, { ...status, message: masked }, onAccepted);
  };
  // `ports` leaves out the ports that have a `bind` address.
  const ports = instance.allPorts ?? instance.ports;
  const instanceLaunch = {
    assignment,
    options: { ...instance, ports },
    executor,
    hooks,
    resources,
    ranMs: attempt.ranBeforeMs,
    report,
  };
  return new InstanceAttempt(instanceLaunch, instanceHost);
}

/**
 * Gives the attempt its secrets, and the mask that hides them in its output. An adopted attempt
 * already has the values. Returns a failure if a secret is missing, otherwise null.
 */
function attachSecrets(attempt: Attempt, options: LaunchOptions): ExecutionOutcome | null {
  const { serviceMask } = options;
  attempt.mask = serviceMask;
  // The handler masks the error of a step itself, so that its first run and a replay get the same error.
  if (serviceMask !== null && attempt.assignment.run.type === 'handler')
    attempt.resources = { ...attempt.resources, serviceMask };

  const { secrets } = attempt.assignment;
  if (secrets === undefined || secrets.length === 0) return null;
  try {
    if (!attempt.isAdopted)
      attempt.resources = { ...attempt.resources, ...readSecretValues(attempt, options) };
    attempt.mask = new SecretMask(attempt.resources.secrets, serviceMask);
    return null;
  } catch (error) {
    return codedFailure('secretMissing', (error as Error).message);
  }
}

/**
 * Collects the values of an attempt's secrets. An application's secret is referred to by its id,
 * and its value comes with the assignment. A worker's secret is referred to by its name, and is
 * read from a file. If a secret is missing, the other kind is never used as a fallback.
 */
function readSecretValues({ assignment }: Pick<Attempt, 'assignment'>, options: LaunchOptions) {
  const { secrets: entries = [], secretValues = {}, config, run } = assignment;
  const names = entries.filter((entry) => !isSecretId(entry));
  const source = options.secrets();
  if (source === null && names.length > 0)
    throw new Error(`the task needs ${names.join(', ')}, and this worker has no secrets`);

  const secrets = { ...source?.read(names) };
  for (const id of entries.filter(isSecretId)) {
    const value = secretValues[id];
    if (value === undefined) throw new Error(describeUnset(id));
    secrets[run.type === 'handler' ? toSecretName(id) : id] = value;
  }

  const files = new Map<string, string>();
  for (const { target, secret } of config?.files ?? []) {
    if (secret !== undefined)
      files.set(
        target,
        (isSecretId(secret) ? secrets[secret] : source?.readFile(secret)) as string,
      );
  }

  return { secrets, files };
}
