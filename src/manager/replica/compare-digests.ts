import type { ServerId } from '../../../raft/ids.ts';
import { majority } from '../../../raft/quorum.ts';
import type { StateDigest } from '../peers/transport.ts';

/** What the digests of one revision show. */
export interface Verdict {
  /**
   * The digest that a majority of the voters share, or null if there is none. A majority needs at
   * least two voters.
   */
  readonly agreed: StateDigest | null;
  /** The kinds of records in which any two digests differ. Empty if all are equal. */
  readonly differingKinds: readonly string[];
}

/**
 * Compares the digests of one revision. `voters` lists the voters that hold state. The digests of
 * learners are compared too, but do not count towards a majority.
 */
export function judgeDigests(
  digests: ReadonlyMap<ServerId, StateDigest>,
  voters: readonly ServerId[],
): Verdict {
  const votes = voters.flatMap((server) => digests.get(server) ?? []);
  const needed = Math.max(2, majority(voters.length));
  const hasMajority = ({ hash }: StateDigest): boolean =>
    votes.filter((vote) => vote.hash === hash).length >= needed;

  const all = [...digests.values()];
  const allKinds = new Set(all.flatMap(({ kinds }) => Object.keys(kinds)));
  const differs = (kind: string): boolean => new Set(all.map(({ kinds }) => kinds[kind])).size > 1;

  return {
    agreed: votes.find(hasMajority) ?? null,
    differingKinds: [...allKinds].filter(differs).sort(),
  };
}
