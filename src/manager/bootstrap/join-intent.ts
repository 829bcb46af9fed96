/** The checks and calls with which a new manager prepares to join a running cluster. */

import { isOlderRelease } from '../../model/util/compare-releases.ts';
import { OLDEST_PEER_VERSION, SKIPPING_ADVICE } from '../../model/versions.ts';
import { fromProblem, isPermanent, QuorateError } from '../../protocol/errors.ts';
import type { Transport } from '../../protocol/transport.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import type { Random } from '../../shared/random.ts';
import { NO_INPUT } from '../shared/calls.ts';
import { type BootstrapIntent, createEmptyIntent } from './bootstrapper.ts';

const CALL_OPTIONS = { timeoutMs: 5000 };
/** Long enough for an election. */
const LEADER_WAIT_MS = 10_000;
const LEADER_POLL_MS = 200;

/**
 * Creates the *intent* to join the cluster at `address`: a record that is saved in the data
 * directory, and carried out at the manager's first start. Rejects with a QuorateError.
 */
export async function createJoinIntent(
  transport: Transport,
  address: string,
  random: Random,
): Promise<BootstrapIntent> {
  const result = await transport.call(address, 'getManager', NO_INPUT, CALL_OPTIONS);
  if (result.kind === 'rejected') throw fromProblem(result.problem);
  if (result.kind === 'unreachable')
    throw new QuorateError(
      result.permanent?.code ?? 'noLeader',
      result.permanent?.detail ?? `no manager responds at ${address} (${result.reason})`,
    );

  const { clusterId, name, version } = result.response;
  if (clusterId === null)
    throw new QuorateError(
      'notBootstrapped',
      `${name} at ${address} belongs to no cluster yet: give the address of a manager that does`,
    );

  if (isOlderRelease(version, OLDEST_PEER_VERSION.release))
    throw new QuorateError(
      'invalidRequest',
      `${name} at ${address} runs Quorate ${version}, but this manager can only join a cluster of ${OLDEST_PEER_VERSION.release} or newer. ${SKIPPING_ADVICE}`,
    );

  await checkToken(transport, address);

  // Store the addresses of all managers, because this one may be down when the new one starts.
  const all = await transport.call(address, 'listManagers', NO_INPUT, CALL_OPTIONS);
  const others = all.kind === 'ok' ? all.response.managers.map(({ api }) => api) : [];
  const addresses = [...new Set([address, ...others])];
  return { ...createEmptyIntent(random), joinTarget: { clusterId, addresses } };
}

/** Fails early if the token does not allow joining. Cannot check without a leader. */
async function checkToken(transport: Transport, address: string): Promise<void> {
  const result = await transport.call(address, 'whoAmI', NO_INPUT, CALL_OPTIONS);
  if (result.kind === 'rejected' && isPermanent(result.problem.code)) {
    const { code, detail } = result.problem;
    throw new QuorateError(
      code,
      code === 'tokenMissing'
        ? `the cluster at ${address} asks for a token of the role manager: --token-file FILE`
        : detail,
    );
  }

  if (result.kind !== 'ok') return;
  const { name, role } = result.response;
  // The role is null in a cluster that requires no tokens.
  const mayJoin = role === null || role === 'manager' || role === 'admin';
  if (!mayJoin)
    throw new QuorateError(
      'permissionDenied',
      `token ${name} has the role ${role}; to join it needs the role manager: quorate tokens create NAME --role manager`,
    );
}

/**
 * Rejects with quorumAtRisk unless the cluster has a leader. A leaderless cluster may need the data
 * that a rejoin moves aside, and cannot admit a new server.
 */
export async function requireLeader(
  transport: Transport,
  address: string,
  clock: Clock,
): Promise<void> {
  const deadline = clock.nowMs() + LEADER_WAIT_MS;
  while (clock.nowMs() < deadline) {
    const result = await transport.call(address, 'getLeader', NO_INPUT, CALL_OPTIONS);
    if (result.kind === 'ok' && result.response.leader !== null) return;
    await sleep(clock, LEADER_POLL_MS);
  }
  throw new QuorateError(
    'quorumAtRisk',
    `the cluster at ${address} has no leader, and may need the data of this manager. Nothing was changed: start a majority of the managers on their old data, and let one rejoin at a time. If a majority is lost, run quorate recover first`,
  );
}
