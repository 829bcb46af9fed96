/**
 * A worker ignores the fields of an assignment that its release does not know. So each worker
 * declares its *features* when it registers, and a task is placed only on a node whose worker has
 * declared every feature that the task needs.
 *
 * Our own supported workers have all these features. The checks remain for third-party workers, and
 * because the records of an upgraded cluster can contain the nodes of older workers.
 */
import type { ProgramOptions, ServiceRunMarks, WorkflowRun } from './model.js';
import { ENGINE_OPTION_NAMES, type EngineOptions, listGrants } from './options/engine.js';
import { isSecretId } from './secret.js';
import { VERSIONS } from './versions.js';

/** The features of this build. `subject` is the wording that `explain` uses for the feature. */
export const FEATURES = {
  applicationSecrets: { release: '0.6.0', subject: 'the secrets of an application' },
  checkedRestores: {
    release: '0.9.0',
    subject: 'restores of files, and checks and tests of restores',
  },
  engineOptions: { release: '0.6.0', subject: 'the options of this container' },
  filePermissions: { release: '0.7.0', subject: 'the mode and owner of a file' },
  stopScope: { release: '0.6.0', subject: 'stopScope' },
  volumeBackups: { release: '0.8.0', subject: 'backups of volumes' },
  volumeReferences: { release: '0.9.0', subject: 'references to the directories of volumes' },
} as const;
export type Feature = keyof typeof FEATURES;

const MARK_PREFIX = 'release-';

/** A worker declares this beside its features, so that later managers can tell how old it is. */
const RELEASE_MARK = `${MARK_PREFIX}${VERSIONS.releases.at(-1)}`;

/** What a worker of this build always declares. */
export const OWN_FEATURES: readonly string[] = [...Object.keys(FEATURES), RELEASE_MARK];

/**
 * Whether a worker is older than the previous release, which was the first to declare a
 * RELEASE_MARK. A third-party worker that declares none of FEATURES is accepted
 * (docs/reference/worker-protocol.md).
 */
export function isWorkerTooOld(features: readonly string[] = []): boolean {
  const isOurWorker = features.some((name) => Object.hasOwn(FEATURES, name));
  return isOurWorker && !features.some((name) => name.startsWith(MARK_PREFIX));
}

/** A worker of 0.10.0 that calls `process.exit(0)` announces its shutdown only if it has tasks. */
export const exitsSilentlyWhenIdle = (features: readonly string[] = []): boolean =>
  features.includes('release-0.10.0');

/** The part of a task's `run` that matters for placement. Every stored run fits this type. */
export type RunKind =
  | WorkflowRun
  | ({ readonly type: 'exec' } & Partial<Pick<ProgramOptions, 'stopScope'>> & ServiceRunMarks)
  /** `toRunKind` replaces the options by the grants that they need. */
  | ({ readonly type: 'container'; readonly grants?: readonly string[] } & EngineOptions &
      ServiceRunMarks)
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

/** PERF: `listFeatures` runs for each placement, so all calls share one empty list. */
const NO_FEATURES: readonly Feature[] = [];

/** The features that a worker must have declared to get this task. */
export function listFeatures({
  run,
  options: { secrets, kind },
}: {
  readonly run: RunKind;
  readonly options: { readonly secrets: readonly string[]; readonly kind?: string };
}): readonly Feature[] {
  if (kind === 'backup') return ['volumeBackups'];

  let features = NO_FEATURES;
  if (run.type === 'exec' && run.stopScope === 'main') features = [...features, 'stopScope'];
  if (findGrants(run) !== null) features = [...features, 'engineOptions'];
  if ('hasFilePermissions' in run) features = [...features, 'filePermissions'];
  if ('hasVolumeReferences' in run) features = [...features, 'volumeReferences'];
  if (secrets.some(isSecretId)) features = [...features, 'applicationSecrets'];
  return features;
}

/** Copies a run, with only the fields that decide which workers can execute it. */
export function toRunKind(run: RunKind): RunKind {
  let kind = toUnmarkedKind(run);
  if ('hasFilePermissions' in run) kind = { ...kind, hasFilePermissions: true } as RunKind;
  if ('hasVolumeReferences' in run) kind = { ...kind, hasVolumeReferences: true } as RunKind;
  return kind;
}

/** Like `toRunKind`, but without the marks `hasFilePermissions` and `hasVolumeReferences`. */
function toUnmarkedKind(run: RunKind): RunKind {
  if (run.type === 'handler') return { type: run.type, name: run.name };
  if (run.type === 'exec' && run.stopScope) return { type: run.type, stopScope: run.stopScope };
  const grants = findGrants(run);
  return grants === null ? { type: run.type } : { type: 'container', grants };
}
