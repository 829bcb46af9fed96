import { defineHandlers, QuorateClient } from 'quorate-cluster';
import { startAgent } from 'quorate-cluster/agent';
import { createTestCluster } from 'quorate-cluster/testing';

const handlers = defineHandlers({ double: (number: number) => number * 2 });

async function main(): Promise<void> {
  const cluster = await createTestCluster({ handlers });
  const result: number = await cluster.client.run('double', 21);
  // @ts-expect-error The types of options come from typebox, which is an ES module.
  await cluster.client.submit('double', 1, { priority: 'high' }).catch(() => {});
  await cluster.client.listTasks({ since: new Date() });
  await cluster.close();
  const agent = await startAgent({ dataDir: `${process.env.OUTSIDE}/commonjs`, handlers });
  const embedded: number = await agent.client.run('double', 21);
  await agent.close();
  if (result === 42 && embedded === 42 && cluster.client instanceof QuorateClient)
    console.log('ok');
}
void main();
