/** Workflows and arrays. */
import assert from 'node:assert/strict';
import type { Group } from '../group.ts';
import { asProgram, bullmq, echo, expectLines, order, times, until, yardstick } from '../rows.ts';

const fanInInPython = (size: number): string => `
tasks = [{"id": f"t{at}", "name": "echo", "input": order(at)} for at in range(${size})]
last = {"id": "end", "name": "echo", "depends_on": [task["id"] for task in tasks]}
client.wait_for(client.submit_workflow(tasks + [last]).id)`;

const runFlow = (size: number): string => `
const [flows, events] = [new FlowProducer({ connection }), new QueueEvents(queue.name, { connection })];
await events.waitUntilReady();

const children = Array.from({ length: ${size} }, (_, data) => ({ name: 'echo', queueName: queue.name, data }));
const { job } = await flows.add({ name: 'end', queueName: queue.name, children });
await job.waitUntilFinished(events);
await Promise.all([flows.close(), events.close()]);`;

export const workflows: Group = async ({ site, bull, scaled, runBullProgram }) => {
  const { client } = site;
  const [size, programs] = [scaled(3000), scaled(300)];
  const tasks = [
    ...times(size, (at) => ({ id: `t${at}`, name: 'echo', input: order(at) })),
    { id: 'end', name: 'echo', dependsOn: times(size, (at) => `t${at}`) },
  ];

  site.writeFile('flow.json', JSON.stringify({ tasks }));
  await site.startWorker({ echo });
  await site.serveWorker('programs', '--allow', 'exec', '--slots', '16');

  async function complete(submitted: Promise<{ id: string }>): Promise<string> {
    const { id } = await submitted;
    assert.equal((await client.waitFor(id)).state, 'succeeded');
    return id;
  }
  const runFanIn = (): Promise<string> => complete(client.workflows.submit({ tasks }));
  const runArray = (): Promise<string> =>
    complete(client.submit({ run: ['echo', 'hi'], array: { from: 1, to: programs } }));
  const [workflow, array] = await Promise.all([runFanIn(), runArray()]);

  const flow = bullmq(async () => {
    const queue = bull.queue();
    const worker = bull.worker(queue, async ({ data }) => data);
    const children = times(size, (at) => ({
      name: 'echo',
      queueName: queue.name,
      data: order(at),
    }));
    await bull.flows().add({ name: 'end', queueName: queue.name, children });
    await until('the end of the flow', async () => (await queue.getCompletedCount()) > size);
    await worker.close();
  });
  const flowInProgram = asProgram(
    bullmq(async (time) => {
      const queue = bull.queue();
      const worker = bull.worker(queue, async ({ data }) => data);
      await time(() => runBullProgram(queue.name, runFlow(size)));
      await worker.close();
    }),
  );
  const listed = yardstick('workflows.listTasks', () => client.workflows.listTasks(workflow));
  const run = (...args: string[]): Promise<string> => site.cli(['run', '--quiet', ...args]);

  return [
    [`a fan-in of ${size}, SDK`, runFanIn, flow],
    [`a fan-in of ${size}, Python`, () => site.python(fanInInPython(size)), flow],
    [`a fan-in of ${size}, quorate run --file`, () => run('--file', 'flow.json'), flowInProgram],
    [
      `an array of ${size} handlers, quorate run`,
      () => run('--handler', 'echo', '--array', `1-${size}`),
      flowInProgram,
    ],
    [
      `an array of ${programs} programs, SDK`,
      runArray,
      yardstick('xargs -P 16', () => site.shell(`seq ${programs} | xargs -n 1 -P 16 echo`)),
    ],
    [
      `an array of ${programs} programs, quorate run`,
      () => expectLines(run('--array', `1-${programs}`, '--', 'echo', 'hi'), programs),
      yardstick('the SDK, without output', runArray),
    ],
    [
      `quorate logs of ${programs} programs`,
      () => expectLines(site.cli(['logs', array]), programs),
      site.bareNode,
    ],
    [
      `quorate workflows ID, all ${size} tasks`,
      () => site.cli(['workflows', workflow, '--limit', '0']),
      listed,
    ],
    ["the dashboard's graph", () => site.http(`/v1/workflows/${workflow}/graph`), listed],
  ];
};
