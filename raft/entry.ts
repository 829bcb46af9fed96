/*
 * The data that a Raft server stores. The *shell* is the code that runs this core and does its I/O.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import type { LogIndex, ServerId, Term } from './ids.ts';

/**
 * A log has three kinds of entries. A new leader appends a `noop` (paper section 8). A `command`
 * holds data that Raft does not interpret. A `configuration` holds an encoded Configuration
 * (section 6).
 */
export type EntryKind = (typeof ENTRY_KINDS)[number];
/**
 * A kind's position in this list is its number on disk and on the wire, so add new kinds only at
 * the end.
 */
export const ENTRY_KINDS = ['noop', 'command', 'configuration'] as const;

/** One log entry. Entries are immutable, because the log, the storage and messages share them. */
export interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly kind: EntryKind;
  /** The bytes of the command. They must not be part of a pooled or reused buffer (trap A51). */
  readonly data: Uint8Array;
}

/**
 * The state that must be durable before the server sends a message that depends on it (paper figure
 * 2, "persistent state").
 */
export interface HardState {
  readonly term: Term;
  readonly vote: ServerId;
  /**
   * This is never higher than the real commit index. It lets a restarted server apply entries
   * without waiting for the leader.
   */
  readonly commit: LogIndex;
  /** Set while acknowledged entries may be missing after disk damage (repair.ts). */
  readonly repair?: RepairMark | null;
}

/**
 * Records that this server may have lost entries. The lost entries have at most this index and this
 * term. The server will not vote until its peers have restored those entries (repair.ts).
 */
export interface RepairMark {
  readonly index: LogIndex;
  readonly term: Term;
}

/**
 * The members of the cluster (paper section 6, thesis chapter 4). A configuration takes effect as
 * soon as its entry is appended. Changing the voters takes up to three configurations: a waiting
 * configuration in which the new voters catch up (`next`), a joint configuration (`outgoing`), and
 * finally the new configuration.
 */
export interface Configuration {
  /** Empty only on a server with an empty disk that waits to be added to a cluster. */
  readonly voters: readonly ServerId[];
  /**
   * In a joint configuration these are the previous voters, and a quorum needs a majority of them
   * as well as a majority of `voters`. In any other configuration this is null.
   */
  readonly outgoing: readonly ServerId[] | null;
  /**
   * Servers that get the log but do not count for a quorum. In a joint configuration this may
   * include outgoing voters that become learners.
   */
  readonly learners: readonly ServerId[];
  /**
   * The target membership, while the cluster waits for its new voters to catch up. At any other
   * time this is null, and it is always null in a joint configuration.
   */
  readonly next: {
    readonly voters: readonly ServerId[];
    readonly learners: readonly ServerId[];
  } | null;
  /**
   * The address book, a text in which the shell keeps facts about the members, such as their
   * addresses. The core never reads this text. Because the book is part of the configuration, it
   * reaches every server and every snapshot.
   */
  readonly book: string;
}

/** The requested membership. */
export interface TargetMembership {
  readonly voters: readonly ServerId[];
  readonly learners: readonly ServerId[];
  /** The new address book; absent to keep the current one. */
  readonly book?: string;
}

/** A configuration with the index of its entry, or of the snapshot that contained it. */
export interface IndexedConfiguration {
  readonly index: LogIndex;
  readonly configuration: Configuration;
}

/**
 * Describes a snapshot, which holds the state after the entry with this `index` and `term`.
 * `configuration` must be the configuration that was in effect at that index (trap A42).
 */
export interface SnapshotMeta {
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
}
