/** A worker on the machine of an agent, where both choose the host name for their node. */
import { join } from 'node:path';
import { startAgent } from '../../../src/agent/index.ts';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { QuorateClient, Worker } from '../../../src/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { getDefaultNodeId } from '../../../src/worker/identity.ts';
import { Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(300_000);

t.test(
  'a worker with the name of an agent serves another node, also after a restart',
  async (t) => {
    const { home } = new Terminal(t);
    const listen = `127.0.0.1:${await freePort(new Set(), null)}`;
    const start = async () => {
      const options = { listen, handlers: { own: () => 'agent' }, logger: silentLogger };
      const agent = await startAgent({ dataDir: join(home, 'data'), ...options });
      t.teardown(() => agent.close());
      return agent;
    };

    const agent = await start();
    const client = new QuorateClient({ managers: [agent.address], token: agent.token });
    t.teardown(() => client.close());
    const name = getDefaultNodeId();

    /** Creates a token. The returned function starts a worker with it, and gives its node id. */
    const prepareWorker = async (role: 'worker' | 'admin', tokenName: string) => {
      const { token } = await client.tokens.create({ name: tokenName, role });
      return () => {
        const options = {
          token,
          handlers: { other: () => 1 },
          dataDir: null,
          logger: silentLogger,
        };
        const worker = new Worker({ managers: [agent.address], ...options });
        t.teardown(() => worker.close());
        return worker.start().then(() => worker.nodeId);
      };
    };

    const startBesideAgent = await prepareWorker('worker', 'beside');
    const early = [
      await prepareWorker('worker', 'early'),
      await prepareWorker('admin', 'early-admin'),
    ];
    const nodeIds = [await startBesideAgent()];

    // Two more workers start while the agent is down.
    await agent.close();
    const waiting = early.map((startWorker) => startWorker());
    await start();
    nodeIds.push(...(await Promise.all(waiting)));

    // Each worker got a suffix, and the agent has kept the plain name.
    for (const id of nodeIds) t.match(id, new RegExp(`^${name}-[0-9a-f]{8}$`));
    const { id } = await client.submit('own', null);
    t.match(await client.waitFor(id), { state: 'succeeded', attempts: [{ nodeId: name }] });
  },
);
