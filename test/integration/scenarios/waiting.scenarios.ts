/** Tasks that wait for a long time, in a cluster with little memory. */
import { range, type Scenario } from './scenario.ts';

const sendReminders = (count: number): Scenario => ({
  name: `${count} reminders of 2 KB in a state of 2 MiB, and one customer cancels`,
  max: { longestSeconds: 602 },
  async run({ cluster, client, effect, effects, startWorkers, finish }) {
    await client.cluster.updateSettings({ maxStateBytes: 2 << 20 });
    const toText = (order: number): string => `Order ${order}`.padEnd(2000, '.');
    await startWorkers(1, { handlers: { remind: async (text: string) => effect(text) } });

    const submits = await Promise.allSettled(
      range(count).map((order) =>
        client.submit('remind', toText(order), {
          delay: '10m',
          labels: { customer: `${order % 100}` },
        }),
      ),
    );
    await cluster.advance('1m');

    for await (const { id } of client.listTasks({ label: 'customer=7' })) await client.cancel(id);
    await finish('10m');

    const sent = new Set(effects);
    return {
      refused: submits.filter(({ status }) => status === 'rejected').length,
      wrong: range(count).filter((order) => sent.has(toText(order)) === (order % 100 === 7)).length,
    };
  },
});

export const scenarios: Scenario[] = [sendReminders(300), sendReminders(1000)];
