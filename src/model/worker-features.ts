/**
 * A worker ignores the fields of an assignment that it does not know, and the public protocol
 * (docs/reference/worker-protocol.md) describes only some of them. So our own workers declare a
 * *release mark* such as `release-0.16.0` among their features. A worker without that mark is a
 * third party's, and gets no task that depends on the other fields.
 */

import type { NodeSpec } from './node.ts';
import { ENGINE_OPTION_NAMES, type EngineOptions, listGrants } from './options/engine.ts';
import { isSecretId } from './secret.ts';
import type { ProgramOptions, SharedOptions, WorkflowRun } from './task.ts';
import type { ArchiveFields } from './tasks/archive.ts';
import { isOlderRelease } from './util/compare-releases.ts';
import { findRelease, OLDEST_PEER_VERSION, OWN_RELEASE, RULES, VERSIONS } from './versions.ts';

const MARK_PREFIX = 'release-';
const isReleaseMark = (feature: string): boolean => feature.startsWith(MARK_PREFIX);

/** The release mark of this build's workers. */
export const RELEASE_MARK = `${MARK_PREFIX}${OWN_RELEASE}`;

export const isOwnWorker = (features: readonly string[] = []): boolean =>
  features.some(isReleaseMark);

const findWorkerRelease = (features: readonly string[] = []): string | undefined =>
  features.find(isReleaseMark)?.slice(MARK_PREFIX.length);

/** Whether this is one of our own workers, but of a release that this build does not support. */
export function isWorkerTooOld(features: readonly string[] = []): boolean {
  const release = findWorkerRelease(features);
  return release !== undefined && isOlderRelease(release, OLDEST_PEER_VERSION.release);
}

/** Whether this is one of our own workers, and is older than the needed release. */
export function isOlderWorker({ capabilities }: NodeSpec, needed: string | undefined): boolean {
  if (needed === undefined) return false;
  const release = findWorkerRelease(capabilities?.features);
  return release !== undefined && isOlderRelease(release, needed);
}

/** An older worker would ignore a task's files, and run whatever lies in its own directory. */
export const FILES_RELEASE = findRelease(RULES.sentArchives, VERSIONS) as string;

/** Whether the worker has to move files for this run. */
export const movesFiles = (run: RunKind): boolean =>
  'movesFiles' in run || (run as ArchiveFields).archiveSha256 != null || 'collect' in run;

export function canMoveFiles({ capabilities }: NodeSpec): boolean {
  const release = findWorkerRelease(capabilities?.features);
  return release !== undefined && !isOlderRelease(release, FILES_RELEASE);
}

/** The part of a task's `run` that matters for placement. Every stored run fits this type. */
export type RunKind =
  | WorkflowRun
  | ({ readonly type: 'exec' } & Partial<Pick<ProgramOptions, 'stopScope'>>)
  /** `toRunKind` replaces the options by the grants that they need. */
  | ({ readonly type: 'container'; readonly grants?: readonly string[] } & EngineOptions)
  | { readonly type: 'handler'; readonly name: string };

/**
 * The grants (options/engine.ts) that a container needs from its worker, such as `cap=NET_ADMIN`.
 * Returns null if the run has no option for the container engine at all.
 */
export function findGrants(run: RunKind): readonly string[] | null {
  if (run.type !== 'container') return null;
  if (run.grants !== undefined) return run.grants;
  return ENGINE_OPTION_NAMES.some((name) => name in run) ? listGrants(run) : null;
}

/** What the task needs that only our own workers support, in the words of `explain`, or null. */
export function findOwnWorkerNeed({
  run,
  options: { kind, serviceId, application, secrets },
}: {
  readonly run: RunKind;
  readonly options: Pick<SharedOptions, 'kind' | 'serviceId' | 'application' | 'secrets'>;
}): string | null {
  if (kind === 'backup') return 'backups of volumes';
  // Placement does not see a service's files and its references to volumes, so any service counts.
  if (serviceId !== null) return 'services';
  if (secrets.some(isSecretId)) return 'the secrets of an application';
  if (run.type === 'exec' && run.stopScope === 'main') return 'stopScope';
  if (findGrants(run) !== null) return 'the options of this container';
  // Such a container may need the application's registry login.
  if (run.type === 'container' && application !== '') return 'the containers of an application';
  return null;
}

/** Copies a run, with only the fields that decide which workers can execute it. */
export function toRunKind(run: RunKind): RunKind {
  if (run.type === 'handler') return { type: run.type, name: run.name };
  const kind = toCommandKind(run);
  return movesFiles(run) ? Object.assign(kind, { movesFiles: true }) : kind;
}

function toCommandKind(run: Exclude<RunKind, { type: 'handler' }>): RunKind {
  if (run.type === 'exec' && run.stopScope) return { type: run.type, stopScope: run.stopScope };
  const grants = findGrants(run);
  return grants === null ? { type: run.type } : { type: 'container', grants };
}
