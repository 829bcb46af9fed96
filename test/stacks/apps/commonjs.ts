import { defineHandlers, QuorateClient } from 'quorate';
import { createTestCluster } from 'quorate/testing';

const handlers = defineHandlers({ double: (number: number) => number * 2 });

async function main(): Promise<void> {
  const cluster = await createTestCluster({ handlers });
  const result: number = await cluster.client.run('double', 21);
  // @ts-expect-error The types of options come from typebox, which is an ES module.
  await cluster.client.submit('double', 1, { priority: 'high' }).catch(() => {});
  await cluster.client.listTasks({ since: new Date() });
  await cluster.close();
  if (result === 42 && cluster.client instanceof QuorateClient) console.log('ok');
}
void main();
