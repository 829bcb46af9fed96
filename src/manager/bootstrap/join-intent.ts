import type { Transport } from '../../protocol/transport.js';
import { isPermanent, QuorateError, fromProblem } from '../../protocol/errors.js';
import { type Random, randomString } from '../../shared/random.js';
import type { BootstrapIntent } from './bootstrapper.js';
import { NO_INPUT } from '../shared/calls.js';

const CALL_OPTIONS = { timeoutMs: 5000 };

/** Creates the intent to join the cluster at `address`. Rejects with a QuorateError. */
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
  const { clusterId, name } = result.response;
  if (clusterId === null)
    throw new QuorateError(
      'notBootstrapped',
      `${name} at ${address} belongs to no cluster yet: give the address of a manager that does`,
    );
  await checkToken(transport, address);
  // Store the addresses of all managers, because this one may be down when the new one starts.
  const all = await transport.call(address, 'listManagers', NO_INPUT, CALL_OPTIONS);
  const others = all.kind === 'ok' ? all.response.managers.map(({ api }) => api) : [];
  return {
    key: randomString(random, 24),
    newClusterId: null,
    joinTarget: { clusterId, addresses: [...new Set([address, ...others])] },
    bootstrapper: null,
  };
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
  if (role !== null && role !== 'manager' && role !== 'admin')
    throw new QuorateError(
      'permissionDenied',
      `token ${name} has the role ${role}; to join it needs the role manager: quorate tokens create NAME --role manager`,
    );
}
