import type { LogIndex, ServerId, Term } from './ids.js';

/**
 * noop: appended by a new leader (paper section 8). command: opaque to Raft. configuration: an
 * encoded Configuration (section 6).
 */
export type EntryKind = (typeof ENTRY_KINDS)[number];
/** The position of a kind is its number on disk and on the wire. Add new ones at the end only. */
export const ENTRY_KINDS = ['noop', 'command', 'configuration'] as const;

/** One log entry. Immutable, because log, storage and messages share it. */
export interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly kind: EntryKind;
  /** The command. Must not alias a pooled or reused buffer (trap A51). */
  readonly data: Uint8Array;
}

/** Must be durable before a message depends on it (paper figure 2, "persistent state"). */
export interface HardState {
  readonly term: Term;
  readonly vote: ServerId;
  /** At most the real commit index. Lets a restart apply entries without waiting for the leader. */
  readonly commit: LogIndex;
  /** Set while acknowledged entries may be missing after disk damage (repair.ts). */
  readonly repair?: RepairMark | null;
}

/**
 * The lost entries have at most this index and term. The server does not vote until its peers have
 * restored them (repair.ts).
 */
export interface RepairMark {
  readonly index: LogIndex;
  readonly term: Term;
}

/**
 * The members of the cluster (paper section 6, thesis chapter 4). A configuration is in effect as
 * soon as its entry is appended. A change of voters takes up to three of them: one that waits for
 * new voters to catch up (`next`), a joint one (`outgoing`), and the new one.
 */
export interface Configuration {
  /** Empty only on a server with an empty disk that waits to be added to a cluster. */
  readonly voters: readonly ServerId[];
  /** The previous voters while joint, else null. A quorum needs a majority of both lists. */
  readonly outgoing: readonly ServerId[] | null;
  /**
   * Servers that get the log but do not count for a quorum. In a joint configuration this may
   * include outgoing voters that become learners.
   */
  readonly learners: readonly ServerId[];
  /** The target membership while its new voters catch up, else null. Null while joint. */
  readonly next: {
    readonly voters: readonly ServerId[];
    readonly learners: readonly ServerId[];
  } | null;
  /**
   * The address book: text of the shell about the members, such as their addresses. The core
   * never reads it. As part of the configuration it reaches every server and every snapshot.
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
 * A snapshot has the state after entry `index`, which had `term`. `configuration` must be the one
 * in effect at that index (trap A42).
 */
export interface SnapshotMeta {
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
}
