/*
 * Chooses the directory with a worker's identity, `workers/CLUSTER/NAME`.
 *
 * Suppose that one machine runs two workers named `box` on one data directory, for a staging and a
 * production cluster, and that the production manager gets a new address. Each worker must find its
 * own identity again. An identity records the id of its cluster at each registration, so the worker
 * looks for that id. The name of the folder CLUSTER only has to be unique.
 *
 * A worker must adopt its containers even while the managers are down. So it asks a manager for the
 * cluster's id only if neither its token nor its addresses settle the question.
 *
 * Reasons: docs/decisions/tasks.md#one-identity-for-each-cluster.
 */

import { existsSync, readdirSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { createOwnDirectory } from '../../system/root-directory.ts';
import { callUnverified, clusterDigest } from '../client/access/fetch-ca.ts';
import { isLeaderResponse } from '../client/transport/response.ts';
import { fromProblem, QuorateError } from '../protocol/errors.ts';
import { parseToken } from '../protocol/token.ts';
import type { RequestResult } from '../protocol/transport.ts';
import { pause } from '../shared/clock.ts';
import { ignoreInGit } from '../shared/git-ignore.ts';
import { listIdentityDirectories, MANAGERS_FILE, toFolder } from './data-dir.ts';
import { type KnownManagersOptions, readStoredManagers } from './known-managers.ts';
import { readMark } from './volumes/metadata-files.ts';

const PROBE_TIMEOUT_MS = 5000;
const RETRY_MS = 500;
/** The waiting worker repeats its warning after this many rounds, which take at least a minute. */
const ROUNDS_PER_WARNING = 120;

export interface ClusterSearch extends Omit<KnownManagersOptions, 'file' | 'given'> {
  readonly dataDir: string;
  /** The name that the worker was given, which is the id of its node unless that is taken. */
  readonly name: string;
  readonly managers: readonly string[];
  /** Ends the wait for a manager. */
  readonly signal: AbortSignal;
}

/** An identity of the worker's name, which may belong to any cluster. */
interface Candidate {
  /** The name of its folder in `workers`. */
  readonly folder: string;
  /** The digest of its cluster's id, as in a token. Null if the identity has never registered. */
  readonly digest: string | null;
  /** Whether the identity was last used with one of the addresses that the worker has now. */
  readonly sharesAddress: boolean;
}

/** What the managers have said about their cluster. Both fields are digests of ids. */
interface Answer {
  readonly digest: string;
  /** Differs from `digest` in a copy that was restored from a backup. Null if not known yet. */
  readonly origin: string | null;
}

/**
 * Returns the directory `workers/CLUSTER` of the worker, which is created if necessary. Waits for a
 * manager if the cluster cannot be recognized otherwise, and resolves with null if `signal` ends
 * that wait. Rejects if the data directory cannot be used, or with a QuorateError if no manager
 * will ever respond.
 */
export async function openClusterDirectory(search: ClusterSearch): Promise<string | null> {
  const { dataDir, name, managers, token, clock, logger, signal } = search;
  const tokenDigest = parseToken(token ?? '')?.cluster ?? null;
  const firstFolder = tokenDigest ?? toFolder(new URL([...managers].sort()[0] as string).host);
  const open = (folder: string): string => createDirectories(dataDir, folder, name);

  const candidates = listCandidates(search);
  if (candidates.length === 0) return open(firstFolder);

  const known = findWithoutAsking(candidates, tokenDigest, firstFolder);
  if (known !== undefined) return open(known.folder);

  for (let round = 0; !signal.aborted; round++) {
    const answer = await askManagers(search, tokenDigest);
    const folder = answer === null ? null : chooseByAnswer(search, candidates, answer);
    if (folder !== null) return open(folder);

    const lastUsed = candidates.find(({ sharesAddress }) => sharesAddress);
    if (answer === null && tokenDigest === null && lastUsed !== undefined)
      return open(lastUsed.folder);

    if (round % ROUNDS_PER_WARNING === 1)
      logger.log(
        'warn',
        'this worker was started with other addresses or another token before, and waits for a manager with a leader to say which cluster this is: check the addresses, and that the managers are running',
        { managers },
      );
    await pause(clock, RETRY_MS, signal);
  }
  return null;
}

/**
 * The default directory for the volumes of the node `nodeId`. The first cluster on a machine has
 * `volumes/NODE`, and each further cluster has `volumes/NODE@CLUSTER`.
 */
export function getVolumesDirectory(parent: string, name: string, nodeId: string): string {
  const volumes = join(dirname(dirname(parent)), 'volumes');
  const suffix = `@${basename(parent)}`;
  const isFurtherCluster = existsSync(join(volumes, toFolder(name) + suffix));
  return join(volumes, toFolder(nodeId) + (isFurtherCluster ? suffix : ''));
}

/** The identities that share an address come first, and otherwise the most recently used. */
function listCandidates({ dataDir, name, managers }: ClusterSearch): Candidate[] {
  return listIdentityDirectories(dataDir, name)
    .map((directory) => {
      const stored = readStoredManagers(join(directory, MANAGERS_FILE));
      return {
        folder: basename(dirname(directory)),
        digest: stored && clusterDigest(stored.cluster.id),
        sharesAddress: stored?.given.some((address) => managers.includes(address)) ?? false,
      };
    })
    .sort((a, b) => Number(b.sharesAddress) - Number(a.sharesAddress));
}

function findWithoutAsking(
  candidates: readonly Candidate[],
  tokenDigest: string | null,
  firstFolder: string,
): Candidate | undefined {
  const isOfOurCluster = ({ digest, sharesAddress }: Candidate): boolean =>
    // The managers of two clusters may have swapped their addresses.
    tokenDigest === null ? sharesAddress && candidates.length === 1 : digest === tokenDigest;
  const isAtFirstStart = ({ digest, folder }: Candidate): boolean =>
    digest === null && folder === firstFolder;
  return candidates.find(isOfOurCluster) ?? candidates.find(isAtFirstStart);
}

/**
 * The request carries no credential, and need not verify the server, because the worker's real
 * connection will do that. Resolves with null if no manager of the cluster has responded.
 */
async function askManagers(
  { managers, signal, probe = callUnverified }: ClusterSearch,
  tokenDigest: string | null,
): Promise<Answer | null> {
  const results = await Promise.all(
    managers.map((address) =>
      // Each probe gets its own signal, because Node.js warns about many listeners on one signal.
      probe(address, 'getLeader', {
        timeoutMs: PROBE_TIMEOUT_MS,
        signal: AbortSignal.any([signal]),
      }),
    ),
  );

  const [problem, ...others] = results.map((result) =>
    result.kind === 'unreachable' ? result.permanent : undefined,
  );
  if (problem !== undefined && !others.includes(undefined)) throw fromProblem(problem);

  const answers = results.flatMap((result) => toAnswer(result, tokenDigest) ?? []);
  return answers.find(({ origin }) => origin !== null) ?? answers[0] ?? null;
}

function toAnswer(result: RequestResult<'getLeader'>, tokenDigest: string | null): Answer | null {
  // The port for proxies says nothing to a request without a token.
  if (result.kind === 'rejected' && result.problem.code === 'tokenMissing') {
    if (tokenDigest !== null) return { digest: tokenDigest, origin: tokenDigest };
    throw new QuorateError('tokenMissing', 'the managers require a token: give this worker one');
  }
  if (result.kind !== 'ok' || !isLeaderResponse(result.response)) return null;

  const { cluster, originId } = result.response;
  return {
    digest: tokenDigest ?? clusterDigest(cluster.id),
    origin: typeof originId === 'string' ? clusterDigest(originId) : null,
  };
}

/** Returns the folder in `workers`, or null if the choice must wait for the cluster's origin. */
function chooseByAnswer(
  { dataDir, name }: ClusterSearch,
  candidates: readonly Candidate[],
  { digest, origin }: Answer,
): string | null {
  const own = candidates.find((candidate) => candidate.digest === digest);
  if (own !== undefined) return own.folder;

  // A new cluster at the same address takes the identity over, as after a restart of `quorate dev`.
  // Otherwise, nobody would ever stop the old cluster's containers.
  const replaced = candidates.find(({ sharesAddress }) => sharesAddress);
  if (replaced !== undefined) return replaced.folder;
  if (origin === null) return null;

  // A restored cluster finds the volumes of its original, even if it has other addresses.
  const firstVolumes = join(dataDir, 'volumes', toFolder(name));
  if (!hasVolumeOf(firstVolumes, origin)) createOwnDirectory(`${firstVolumes}@${digest}`, 0o711);
  return digest;
}

function hasVolumeOf(directory: string, digest: string): boolean {
  const volumes = existsSync(directory) ? readdirSync(directory) : [];
  return volumes.some(
    (volume) => clusterDigest(readMark(join(directory, volume, 'cluster'))) === digest,
  );
}

/** Also creates the identity's directory, so that a worker of another cluster sees it at once. */
function createDirectories(dataDir: string, folder: string, name: string): string {
  const parent = join(dataDir, 'workers', folder);
  // Programs run as another user, who must pass the data directory to reach a volume.
  createOwnDirectory(dirname(parent), 0o711);
  createOwnDirectory(parent, 0o711);
  // Do not hide all of `dataDir` from Git, because it may hold the user's own files.
  ignoreInGit(parent);
  createOwnDirectory(join(parent, toFolder(name)), 0o700);
  return parent;
}
