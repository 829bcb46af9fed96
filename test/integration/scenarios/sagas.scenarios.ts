/** Operators retry dead letters in bulk, among which are parents and their children. */
import { range, type Scenario } from './scenario.ts';

export const scenarios: Scenario[] = [
  ...(['fails too', 'refunds', 'sends an alert'] as const).map(
    (reaction): Scenario => ({
      name: `the children of 10 orders fail in an outage, each parent ${reaction}, and all are retried`,
      max: { longestSeconds: 61, failed: reaction === 'fails too' ? 0 : 20 },
      ...(reaction !== 'fails too' && {
        worse: {
          before: { failed: 10 },
          why: 'the children are left out after a refund, and an alert looks the same as a refund',
        },
      }),
      async run({ sdk, cluster, client, effect, effects, startWorkers, finish }) {
        let isDown = true;
        const handlers = sdk.defineHandlers({
          async order(id: number, { step, runChildren, nonCancellable }) {
            await step('charge', () => effect(`charge ${id}`));
            try {
              await runChildren('ship', [{ name: 'ship', input: id }]);
            } catch (error) {
              if (reaction === 'refunds')
                await nonCancellable(() => step('refund', () => effect(`refund ${id}`)));
              if (reaction === 'sends an alert') await step('alert', () => effect(`alert ${id}`));
              throw error;
            }
          },
          ship(id: number) {
            if (isDown) throw new Error('503');
            effect(`ship ${id}`);
          },
        });

        await startWorkers(1, { handlers });
        await Promise.all(range(10).map((id) => client.submit('order', id)));
        await finish('1m');
        isDown = false;
        await client.retryTasks({ state: 'failed' });
        await cluster.advance('1m');

        const isShippedForFree = (id: number) =>
          effects.includes(`refund ${id}`) && effects.includes(`ship ${id}`);
        return { shippedForFree: range(10).filter(isShippedForFree).length };
      },
    }),
  ),
];
