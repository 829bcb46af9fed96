/** Callers without a token, in a process of their own. Replies with the number of their requests. */
import { request } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { serve } from '../../test/support/processes.ts';

const REQUESTS = [
  ['POST', '/nowhere'],
  ['POST', '/v1/tasks'],
  ['PUT', '/v1/tasks'],
  ['GET', '/healthz'],
] as const;
const BODIES = [50_000, 1_000_000].map((length) =>
  Buffer.from(JSON.stringify(Array(length).fill({ a: 1 }))),
);
/** Leaves the machine's cores to the managers. */
const PAUSE_MS = 100;

serve<{ address: string; callers: number; until: number }, number>(async (load) => {
  let count = 0;
  const call = async (_: unknown, index: number): Promise<void> => {
    const [method, path] = REQUESTS[index % REQUESTS.length] ?? [];
    while (Date.now() < load.until) {
      const body = BODIES[count++ % BODIES.length] as Buffer;
      const headers = { 'content-type': 'application/json', 'content-length': body.length };
      const sent = request(load.address + path, { method, headers, agent: false }).end(body);
      await new Promise((resolve) => sent.on('error', resolve).on('response', resolve));
      sent.destroy();
      await sleep(PAUSE_MS);
    }
  };
  await Promise.all(Array.from({ length: load.callers }, call));
  return count;
});
