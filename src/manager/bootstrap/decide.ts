/**
 * How managers that start together agree which of them founds the cluster
 * (docs/decisions/0011-manager-identity.md). Pure.
 */

/** What another manager said when it was asked for its identity. */
export type Answer =
  | { readonly state: 'member'; readonly clusterId: string }
  /**
   * It belongs to no cluster yet. `follows`: the manager that it has accepted as founder, for good.
   */
  | {
      readonly state: 'blank';
      readonly follows: string | null;
      readonly expects: readonly string[];
    }
  | { readonly state: 'silent'; readonly why: string };

export interface Own {
  readonly name: string;
  /** The names in --expect, this manager's included. */
  readonly expects: readonly string[];
  readonly follows: string | null;
  /** The id of a cluster that a worker or client asked this manager for, so it exists somewhere. */
  readonly requestedCluster: string | null;
}

export type Decision =
  /** Join the existing cluster through this manager. */
  | { readonly do: 'join'; readonly through: string }
  /** Record durably that `founder` founds the cluster, then decide again. */
  | { readonly do: 'follow'; readonly founder: string }
  | { readonly do: 'found' }
  /** `text` tells people what this manager waits for. */
  | { readonly do: 'wait'; readonly text: string };

/** `answers` has one entry for each other manager in --expect. */
export function decide(own: Own, answers: ReadonlyMap<string, Answer>): Decision {
  const clusters = new Set<string>();
  let through: string | null = null;
  for (const [name, answer] of answers)
    if (answer.state === 'member') {
      clusters.add(answer.clusterId);
      through ??= name;
    }
  if (clusters.size > 1)
    return wait(
      `the managers in --expect belong to different clusters (${[...clusters].join(', ')}): choose one, and give the managers of the others empty data directories`,
    );
  if (through !== null) return { do: 'join', through };

  const silent = [...answers]
    .filter(([, answer]) => answer.state === 'silent')
    .map(([name]) => name);
  if (silent.length > 0)
    return wait(
      `${silent.join(' and ')} must answer first, because the cluster may already exist there`,
    );
  if (own.requestedCluster !== null)
    return wait(
      `a worker or client asked this manager for cluster ${own.requestedCluster}, so that cluster exists. Join it (quorate join ADDRESS), or found a new one (quorate init)`,
    );
  for (const [name, answer] of answers)
    if (answer.state === 'blank' && !sameNames(answer.expects, own.expects))
      return wait(
        `${name} was started with --expect ${answer.expects.join(',') || 'missing'}, this manager with ${own.expects.join(',')}: give every manager the same list`,
      );

  const founder = [...own.expects].sort()[0] as string;
  if (own.name !== founder)
    return own.follows === founder
      ? wait(`${founder} will found the cluster`)
      : { do: 'follow', founder };
  const undecided = [...answers]
    .filter(([, answer]) => answer.state === 'blank' && answer.follows !== founder)
    .map(([name]) => name);
  return undecided.length === 0
    ? { do: 'found' }
    : wait(`${undecided.join(' and ')} must first record that this manager founds the cluster`);
}

const wait = (text: string): Decision => ({ do: 'wait', text });
const sameNames = (a: readonly string[], b: readonly string[]): boolean =>
  a.length === b.length && a.every((name) => b.includes(name));
