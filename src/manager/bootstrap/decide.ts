/*
 * Suppose that three managers start on empty disks with the same --initial-cluster. Exactly one of
 * them must create the cluster, and none may do so if the cluster already exists. So each manager
 * asks all the others, and then decides:
 *
 * 1. If any of them belongs to a cluster, this manager joins that cluster.
 * 2. If any of them is silent, or has another list, this manager waits.
 * 3. Otherwise the manager with the lowest name is the *seed*. The seed creates the cluster once
 *    all the others have recorded that they will never do so.
 *
 * Reasons: docs/decisions/cluster.md#membership.
 */

/** Another manager's response to `getManager`. */
export type PeerState =
  | { readonly state: 'member'; readonly clusterId: string }
  /** In no cluster yet. `bootstrapper` is the seed manager that it has permanently accepted. */
  | {
      readonly state: 'empty';
      readonly bootstrapper: string | null;
      readonly initialCluster: readonly string[];
    }
  /** `respondsAs` is the name of another manager that has responded at this manager's address. */
  | { readonly state: 'unreachable'; readonly respondsAs?: string };

export interface LocalState {
  readonly name: string;
  /** The names in --initial-cluster, this manager's included. */
  readonly initialCluster: readonly string[];
  readonly bootstrapper: string | null;
  /** The id of a cluster that a worker or client asked this manager for, so it exists somewhere. */
  readonly requestedCluster: string | null;
}

export type BootstrapDecision =
  /** Join the existing cluster through this manager. */
  | { readonly action: 'join'; readonly via: string }
  /** Record durably that `seed` bootstraps the cluster, then decide again. */
  | { readonly action: 'follow'; readonly seed: string }
  | { readonly action: 'bootstrap' }
  /** `text` tells people what this manager waits for. */
  | { readonly action: 'wait'; readonly text: string };

/** `responses` has one entry for each other manager in --initial-cluster. */
export function decideBootstrap(
  local: LocalState,
  responses: ReadonlyMap<string, PeerState>,
): BootstrapDecision {
  const clusters = new Set<string>();
  let via: string | null = null;
  for (const [name, response] of responses) {
    if (response.state === 'member') {
      clusters.add(response.clusterId);
      via ??= name;
    }
  }
  if (clusters.size > 1)
    return wait(
      `the managers in --initial-cluster belong to different clusters (${[...clusters].join(', ')}): choose one, and run \`quorate join ADDRESS --rejoin\` for the managers of the others`,
    );
  if (via !== null) return { action: 'join', via };

  for (const [name, response] of responses) {
    if (response.state === 'unreachable' && response.respondsAs !== undefined)
      return wait(
        `${response.respondsAs} responds at the address of ${name}: correct --initial-cluster, or that manager's --name`,
      );
  }

  const silent = [...responses]
    .filter(([, response]) => response.state === 'unreachable')
    .map(([name]) => name);
  if (silent.length > 0)
    return wait(
      `${silent.join(' and ')} must respond first, because the cluster may already exist there`,
    );

  if (local.requestedCluster !== null)
    return wait(
      `a worker or client asked this manager for cluster ${local.requestedCluster}, so that cluster exists. Join it (quorate join ADDRESS), or bootstrap a new one (quorate init)`,
    );

  for (const [name, response] of responses) {
    if (response.state === 'empty' && !sameNames(response.initialCluster, local.initialCluster))
      return wait(
        `${name} was started with --initial-cluster ${response.initialCluster.join(',') || 'missing'}, this manager with ${local.initialCluster.join(',')}: give every manager the same list`,
      );
  }

  return agreeOnSeed(local, responses);
}

function agreeOnSeed(
  local: LocalState,
  responses: ReadonlyMap<string, PeerState>,
): BootstrapDecision {
  const seed = [...local.initialCluster].sort()[0] as string;
  if (local.name !== seed)
    return local.bootstrapper === seed
      ? wait(`${seed} will bootstrap the cluster`)
      : { action: 'follow', seed };

  const undecided = [...responses]
    .filter(([, response]) => response.state === 'empty' && response.bootstrapper !== seed)
    .map(([name]) => name);
  return undecided.length === 0
    ? { action: 'bootstrap' }
    : wait(`${undecided.join(' and ')} must first record that this manager bootstraps the cluster`);
}

const wait = (text: string): BootstrapDecision => ({ action: 'wait', text });
const sameNames = (a: readonly string[], b: readonly string[]): boolean =>
  a.length === b.length && a.every((name) => b.includes(name));

/**
 * Returns why the managers in --initial-cluster cannot found a cluster, or null. Any list is good
 * enough to find an existing cluster, such as one with four names during a replacement.
 */
export function findFoundingProblem(
  listed: readonly { readonly name: string; readonly api: string }[],
): string | null {
  for (const [index, { name, api }] of listed.entries()) {
    if (listed.findIndex((member) => member.name === name) !== index)
      return `--initial-cluster names ${name} twice`;
    if (listed.findIndex((member) => member.api === api) !== index)
      return `--initial-cluster gives ${api} twice: each manager needs its own address`;
  }
  if ([0, 1, 3, 5].includes(listed.length)) return null;
  return `--initial-cluster names ${listed.length} managers: a cluster is bootstrapped by one, three or five`;
}
