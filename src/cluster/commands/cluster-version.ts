/*
 * The *cluster version* limits what may be written to the log, so that managers of two releases can
 * run side by side during an upgrade. When all managers know a newer version, the leader first
 * plans that version, and sets it after a delay in which the upgrade can still be taken back. An
 * option that needs a newer version is *gated*. See docs/operations/upgrade.md.
 *
 * The plan is part of the state, so a new leader continues it. It is cancelled if a manager returns
 * with the previous release. At the planned time all managers must be connected, because a
 * disconnected one could return with any build. Afterwards, older builds are rejected in the
 * handshake with `versionTooOld`.
 */

import type { Command, CommandOf, Outcome } from '../../model/command.ts';
import { type Json, TASK_OPTIONS } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';
import {
  type ClusterVersion,
  findRelease,
  getNewestVersion,
  hasRule,
  isVersionUnset,
  OLDEST_DATA_VERSION,
  OLDEST_PEER_VERSION,
  type Versions,
} from '../../model/versions.ts';
import { sameJson } from '../codec/json.ts';
import type { ApplyContext } from '../state/state.ts';
import { beginRecordingRemovals } from './tasks/removals.ts';

/** Sets or cancels the next version. */
export function planVersion(
  { state, index }: ApplyContext,
  { next }: CommandOf<'planVersion'>,
): Outcome {
  if (next === null || next.number > state.version.number)
    state.version = { ...state.version, next };
  return { code: 'ok', revision: index };
}

/** Raises the version, starting with the next command. */
export function setVersion(
  { state, index }: ApplyContext,
  { number, release }: CommandOf<'setVersion'>,
): Outcome {
  if (number > state.version.number) {
    state.recorder.record('version', String(number), null, null);
    const lacksRemovals = !isVersionUnset(state.version) && !hasRule(state, 'recordedRemovals');
    state.version = { number, release, next: null };
    if (lacksRemovals && hasRule(state, 'recordedRemovals')) beginRecordingRemovals(state);
  }
  return { code: 'ok', revision: index };
}

/** What the leader knows about one manager. */
export interface VersionReport {
  /** The newest version that its build knows, or null before the first handshake. */
  readonly version: number | null;
  readonly isConnected: boolean;
}

/**
 * Returns the command that is due for the cluster version, or null. A newer version takes effect
 * `afterMs` after all managers know it, if all are connected: a disconnected one could return with
 * the previous release. `nowMs` is the cluster time.
 */
export function nextVersionCommand(
  version: ClusterVersion,
  managers: readonly VersionReport[],
  versions: Versions,
  nowMs: ClusterTime,
  afterMs: number,
): Command | null {
  if (managers.some((manager) => manager.version === null)) return null;

  const common = Math.min(...managers.map((manager) => manager.version as number));
  const { number, next } = version;
  if (next === null)
    return common > number
      ? { type: 'planVersion', next: { number: common, at: nowMs + afterMs } }
      : null;

  if (common < next.number) return { type: 'planVersion', next: null };
  return nowMs >= next.at && managers.every(({ isConnected }) => isConnected)
    ? raiseVersion(next.number, versions)
    : null;
}

/** The version of a new cluster: the newest that all managers know, as far as they have connected. */
export function chooseFirstVersion(managers: readonly VersionReport[], versions: Versions): number {
  const newest = getNewestVersion(versions);
  const common = Math.min(newest, ...managers.map(({ version }) => version ?? newest));
  return Math.max(common, OLDEST_PEER_VERSION.number);
}

export const raiseVersion = (number: number, versions: Versions): Command => ({
  type: 'setVersion',
  number,
  release: findRelease(number, versions) as string,
});

/** An option that the current cluster version does not allow yet, and the version that it needs. */
export interface GatedOption {
  readonly option: string;
  readonly version: number;
}

/** Reads a nested field by a path such as `backoff.jitter`. */
function valueAt(from: object, path: string): Json | undefined {
  let value: object | undefined = from;
  for (const name of path.split('.')) value = value?.[name as keyof object];
  return value as Json | undefined;
}

/**
 * Finds an option in a task or in settings that the cluster version `number` does not allow, or
 * returns null. An option with its default value is always allowed.
 */
export function findGatedOption(
  request: object,
  number: number,
  { options }: Pick<Versions, 'options'>,
): GatedOption | null {
  for (const option in options) {
    const version = options[option] as number;
    // A new cluster will have set a supported version before it applies the request.
    const isGated = version > Math.max(number, OLDEST_DATA_VERSION.number);
    const value = isGated ? valueAt(request, option) : undefined;
    if (value !== undefined && !sameJson(value, valueAt(TASK_OPTIONS, option) ?? null))
      return { option, version };
  }
  return null;
}

/** Resets fields that the cluster version does not allow yet. `since` has each field's version. */
export function resetGatedFields<Table extends object>(
  table: Table,
  value: Table,
  since: { readonly [Name in keyof Table]?: number },
  number: number,
): Table {
  let result = value;
  for (const name in since) {
    const isGated = (since[name] as number) > number && value[name] !== table[name];
    if (isGated) result = { ...result, [name]: table[name] };
  }
  return result;
}
