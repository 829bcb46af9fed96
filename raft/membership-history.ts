/*
 * The history of the cluster's membership, as far as it is in the log. A configuration takes effect
 * as soon as it is appended, but a new leader may overwrite its entry. So the earlier
 * configurations are kept too, and this file updates their list whenever the log grows, is
 * truncated or is compacted.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md. The
 * rules R1 to R6 are in README.md.
 */

import { decodeConfiguration } from './codec.ts';
import type { Configuration, Entry, IndexedConfiguration, SnapshotMeta } from './entry.ts';
import { type LogIndex, NO_INDEX, type ServerId } from './ids.ts';
import { invariant } from './invariant.ts';
import { isVoter, members, sameConfiguration, validateConfiguration } from './membership.ts';
import type { RaftState } from './state.ts';

/**
 * Returns the configuration in effect, which is the newest configuration in the log, whether or not
 * it is committed (paper section 6, R6; traps A35, A36). The list `state.configurations` begins
 * with the configuration at the base of the log, and `state.configuration` is always the last
 * element of that list.
 */
export const newestConfiguration = (state: RaftState): IndexedConfiguration =>
  state.configurations[state.configurations.length - 1] as IndexedConfiguration;

/** Returns the configuration in effect at `index`, or null if that index has been compacted. */
export function configurationAt(state: RaftState, index: LogIndex): Configuration | null {
  const { configurations } = state;
  for (let i = configurations.length - 1; i >= 0; i -= 1) {
    const item = configurations[i] as IndexedConfiguration;
    if (item.index <= index) return item.configuration;
  }
  return null;
}

/** Called when a configuration entry was appended. */
export function recordConfiguration(
  state: RaftState,
  index: LogIndex,
  configuration: Configuration,
): void {
  invariant(
    index > newestConfiguration(state).index,
    'configurations come in the order of their entries: index, newest',
    index,
    newestConfiguration(state).index,
  );
  state.configurations.push({ index, configuration });
  applyNewest(state);
}

/** Restores the previous configuration after the log was truncated at `from`. */
export function truncateConfigurations(state: RaftState, from: LogIndex): void {
  const { configurations } = state;
  while (configurations.length > 1 && newestConfiguration(state).index >= from)
    configurations.pop();
  applyNewest(state);
}

/**
 * Called when the log has changed so that it begins after `meta`. `keepsRest` says whether the log
 * still has its entries after that point.
 */
export function rebaseConfigurations(
  state: RaftState,
  meta: SnapshotMeta,
  keepsRest: boolean,
): void {
  const { configurations } = state;
  const known = configurationAt(state, meta.index);
  invariant(
    !keepsRest || known === null || sameConfiguration(known, meta.configuration),
    'a snapshot carries the configuration at its index (trap A42): index',
    meta.index,
  );

  const later = keepsRest ? configurations.filter((item) => item.index > meta.index) : [];
  configurations.splice(
    0,
    configurations.length,
    { index: meta.index, configuration: meta.configuration },
    ...later,
  );
  applyNewest(state);
}

/**
 * Updates `state.configuration` after `state.configurations` has changed.
 *
 * If this server was a member and no longer is, its removal is final, because a leader sends a
 * server such a configuration only once the configuration is committed (sendLimit in leader.ts). A
 * new server also reads configurations from before it joined. Those do not count as a removal,
 * because the server was not a member before them.
 */
function applyNewest(state: RaftState): void {
  const wasMember = includesServer(state.configuration, state.id);
  const { index, configuration } = newestConfiguration(state);
  state.configuration = configuration;
  if (includesServer(configuration, state.id)) state.removedAt = NO_INDEX;
  else if (wasMember) state.removedAt = index;
}

const includesServer = (configuration: Configuration, server: ServerId): boolean =>
  members(configuration).includes(server);

/**
 * Returns whether `server` is missing from the committed configuration and from all later
 * configurations.
 */
export function isExcluded(state: RaftState, server: ServerId): boolean {
  const { configurations, commit } = state;
  for (let i = configurations.length - 1; i >= 0; i -= 1) {
    const { index, configuration } = configurations[i] as IndexedConfiguration;
    if (includesServer(configuration, server)) return false;
    // A configuration without voters is that of an empty disk, which belongs to no cluster yet.
    if (index <= commit) return configuration.voters.length > 0;
  }
  return false;
}

/**
 * Only voters may campaign. `removedAt` is checked as well, because a message may set it before the
 * log shows the removal.
 */
export const mayCampaign = (state: RaftState): boolean =>
  state.removedAt === NO_INDEX && isVoter(state.configuration, state.id);

/** Returns the reason why the configuration in this entry is invalid, or null if it is valid. */
export function validateConfigurationEntry(entry: Entry): string | null {
  try {
    return validateConfiguration(decodeConfiguration(entry.data));
  } catch {
    return 'it cannot be decoded';
  }
}
