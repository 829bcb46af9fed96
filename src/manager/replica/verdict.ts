import type { ServerId } from '../../../raft/ids.js';
import { majority } from '../../../raft/quorum.js';
import type { StateDigest } from '../peers/transport.js';

/** What the digests of one revision show. */
export interface Verdict {
  /** The digest of a majority of the voters that hold state, and of two at least; or null. */
  readonly agreed: StateDigest | null;
  /** The kinds of records in which any two digests differ. Empty if all are equal. */
  readonly differingKinds: readonly string[];
}

/** `voters` are those that hold state. The digests of learners are compared, but decide nothing. */
export function judgeDigests(
  digests: ReadonlyMap<ServerId, StateDigest>,
  voters: readonly ServerId[],
): Verdict {
  const votes = voters.flatMap((server) => digests.get(server) ?? []);
  const needed = Math.max(2, majority(voters.length));
  const all = [...digests.values()];
  return {
    agreed:
      votes.find(({ hash }) => votes.filter((vote) => vote.hash === hash).length >= needed) ?? null,
    differingKinds: [...new Set(all.flatMap(({ kinds }) => Object.keys(kinds)))]
      .filter((kind) => new Set(all.map(({ kinds }) => kinds[kind])).size > 1)
      .sort(),
  };
}
