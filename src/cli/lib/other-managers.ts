import type { Client } from '../../client/client.ts';
import { createAddressPolicy } from '../../client/managers/learned-address.ts';
import { pinsCa } from '../../protocol/token.ts';
import { systemClock, waitAtMost } from '../../shared/clock.ts';

const ANSWER_MS = 500;

/**
 * Returns the addresses that the cluster has `listed`, and that a command may use in addition to
 * the `given` addresses. If no given address is listed, the user may be going through a proxy into
 * another network. The listed addresses are then returned only if at least one of them answers.
 */
export async function findOtherManagers(
  client: Client,
  given: readonly string[],
  token: string | undefined,
  listed: readonly string[],
): Promise<string[]> {
  const { allows } = createAddressPolicy(given, !pinsCa(token));
  const others = [...new Set(listed)].filter(
    (address) => !given.includes(address) && allows(address),
  );
  if (given.some((address) => listed.includes(address))) return others;

  let isReachable = false;
  const requests = others.map((address) =>
    client.cluster.getAt(address).then(() => {
      isReachable = true;
    }),
  );
  const firstAnswer = Promise.any(requests).catch(() => {});
  await waitAtMost(systemClock, ANSWER_MS, firstAnswer);
  return isReachable ? others : [];
}
