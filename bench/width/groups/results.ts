/** Waiting for results, small and large, from handlers, threads and Python processes. */
import { createHash } from 'node:crypto';
import type { HandlerContext } from '../../../src/index.ts';
import type { Bull } from '../bull.ts';
import type { Group } from '../group.ts';
import {
  asProgram,
  bullmq,
  echo,
  inAsync,
  inParallel,
  type Measure,
  order,
  orderLines,
  times,
  withPrepared,
  type Yardstick,
  yardstick,
} from '../rows.ts';

/** 512 KiB that compress about as well as real JSON does. */
const ROWS = times(4096, (id) => ({
  id,
  sku: createHash('md5').update(`${id}`).digest('hex'),
  title: 'A plain item of an order, with a title',
  price: 1999,
  inStock: true,
}));

const THREAD_HANDLERS = `
import { readFileSync } from 'node:fs';
const rows = JSON.parse(readFileSync('large.json'));
export default { threadEcho: (input) => input, threadLarge: () => rows };`;

/** A thread refuses some flags of this process, such as --expose-gc. */
const BULL_THREADS = {
  concurrency: 2,
  useWorkerThreads: true,
  workerThreadsOptions: { execArgv: [] },
};

const LOAD_ROWS = 'rows = json.load(open("large.json"))';

const PYTHON_HANDLERS = `
import json
from quorate import handler
${LOAD_ROWS}

@handler
def pyEcho(input, context): return input

@handler
async def pyAsync(input, context): return input

@handler
def pyLarge(input, context): return rows
`;

/** A handler whose steps each return a hundred rows with a field that `make` provides. */
const withSteps =
  (make: () => unknown) =>
  async (count: number, { step }: HandlerContext): Promise<void> => {
    for (let at = 0; at < count; at++)
      await step(`read ${at}`, () => times(100, (id) => ({ id, value: make() })));
  };

const runFile = (path: string): string => `
const events = new QueueEvents(queue.name, { connection });
for (const emitter of [queue, events]) emitter.setMaxListeners(0);
await events.waitUntilReady();

const lines = readFileSync(${JSON.stringify(path)}, 'utf8').trimEnd().split('\\n');
const jobs = await queue.addBulk(lines.map((line) => ({ name: 'x', data: JSON.parse(line).input })));
print(await Promise.all(jobs.map((job) => job.waitUntilFinished(events))));
await events.close();`;

type Call = (input: unknown) => Promise<unknown>;

/** Starts a worker of BullMQ, and returns a function that runs one of its jobs. */
async function serve(
  bull: Bull,
  processor: Parameters<Bull['worker']>[1],
  options?: object,
): Promise<Call> {
  const queue = bull.queue();
  bull.worker(queue, processor, options);
  const events = await bull.events(queue);

  const call: Call = async (input) => (await queue.add('x', input)).waitUntilFinished(events);
  await call([]);
  return call;
}

export const results: Group = async ({ site, bull, scaled, runBullProgram }) => {
  const { client } = site;
  const [many, some, few, large] = [scaled(5000), scaled(2000), scaled(200), scaled(30)];
  const run =
    (name: string, count: number, callers: number): Measure =>
    () =>
      inParallel(count, callers, (at) => client.run(name, order(at)));

  site.writeFile('large.json', JSON.stringify(ROWS));
  site.writeFile('tasks.ndjson', orderLines('echo', many));
  site.writeFile('threads.mjs', THREAD_HANDLERS);
  site.writeFile('thread.cjs', 'module.exports = async (job) => job.data;');
  site.writeFile('tasks.py', PYTHON_HANDLERS);

  await site.startWorker({
    echo,
    large: () => ROWS,
    count: (rows: unknown[]) => rows.length,
    dates: withSteps(() => new Date()),
    texts: withSteps(() => new Date().toISOString()),
  });
  await site.serveWorker('threads', '--handlers', 'threads.mjs', '--threads', '2');
  await site.serveWorker('python', '--handlers', 'tasks.py', '--processes', '2');
  for (const name of ['threadEcho', 'pyEcho', 'echo'])
    await inParallel(200, 8, (at) => client.run(name, order(at)));

  const inBull = withPrepared(async () => ({
    echo: await serve(bull, async ({ data }) => data),
    large: await serve(bull, async () => ROWS),
    count: await serve(bull, async ({ data }) => Object.keys(data).length),
    thread: await serve(bull, site.path('thread.cjs'), BULL_THREADS),
  }));
  const call = (name: 'echo' | 'large' | 'thread', count: number, callers: number): Yardstick =>
    inBull((calls) => inParallel(count, callers, (at) => calls[name](order(at))));
  const [alone, together, backlog] = [
    call('echo', few, 1),
    call('echo', some, some),
    call('echo', many, many),
  ];
  const [largeResults, inThreads] = [call('large', large, 1), call('thread', some, 64)];
  const waitInProgram = bullmq(async (time) => {
    const queue = bull.queue();
    const worker = bull.worker(queue, async ({ data }) => data);
    await time(() => runBullProgram(queue.name, runFile(site.path('tasks.ndjson'))));
    await worker.close();
  });

  const submitInPython = `client.submit_many({"name": "echo", "input": order(at)} for at in range(${some}))`;
  const runInPython = 'client.run("echo", order(at))';

  return [
    [
      `${many} waitFor at once, SDK`,
      async () => Promise.all((await site.fill('echo', many)).map((id) => client.waitFor(id))),
      backlog,
    ],
    [
      `${many} tasks, quorate submit --wait`,
      () => site.cli(['submit', '--wait', '--file', 'tasks.ndjson']),
      asProgram(waitInProgram),
    ],
    [
      `${some} submit_many and a loop of wait_for, Python`,
      () => site.python(`for task in ${submitInPython}: client.wait_for(task.id)`),
      together,
    ],
    [
      `${some} run at once, async Python`,
      () =>
        site.python(inAsync(`await asyncio.gather(*(${runInPython} for at in range(${some})))`)),
      together,
    ],
    [`${few} run in turn, SDK`, run('echo', few, 1), alone],
    [
      `${few} run in turn, Python`,
      () => site.python(`for at in range(${few}): ${runInPython}`),
      alone,
    ],
    [`${large} results of 512 KiB, SDK`, run('large', large, 1), largeResults],
    [
      `${large} results of 512 KiB, Python client`,
      () => site.python(`for at in range(${large}): client.run("large")`),
      largeResults,
    ],
    [`${large} results of 512 KiB, Python handler`, run('pyLarge', large, 1), largeResults],
    [`${large} results of 512 KiB, thread`, run('threadLarge', large, 1), largeResults],
    [
      `${large} inputs of 512 KiB, Python client`,
      () => site.python(`for at in range(${large}): client.run("count", rows)`, LOAD_ROWS),
      inBull(({ count }) => inParallel(large, 1, () => count(ROWS))),
    ],
    [`${some} tasks in two threads`, run('threadEcho', some, 64), inThreads],
    [`${some} tasks in two Python processes`, run('pyEcho', some, 64), inThreads],
    [`${some} tasks in two Python processes, async def`, run('pyAsync', some, 64), inThreads],
    [
      `${few} steps that return 100 dates`,
      () => client.run('dates', few),
      yardstick('the same as strings', () => client.run('texts', few)),
    ],
  ];
};
