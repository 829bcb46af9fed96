import { createHttpTransport } from '../../../client/transport/http-call.ts';

const TIMEOUT_MS = 2000;

/**
 * Those of `candidates` whose cluster has a manager at `address`. Sends no token, and never
 * rejects.
 */
export async function findPeers(address: string, candidates: readonly string[]): Promise<string[]> {
  const transport = createHttpTransport();
  const input = { params: {}, query: {}, body: null };
  const isPeer = await Promise.all(
    candidates.map(async (candidate) => {
      const result = await transport.call(candidate, 'getCluster', input, {
        timeoutMs: TIMEOUT_MS,
      });
      // Any program may be listening on that port, so the response can have any shape.
      const managers = result.kind === 'ok' ? result.response?.managers : null;
      return Array.isArray(managers) && managers.some((manager) => manager?.address === address);
    }),
  );
  await transport.close();
  return candidates.filter((_, index) => isPeer[index]);
}
