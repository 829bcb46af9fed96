/**
 * Two models of scikit-learn recognize handwritten digits, with one call for each task and in
 * batches. An embedded agent with one Python process drains a backlog, and the two ways alternate.
 * `node dist/bench/python-batches.js [--rounds 5] [--warm 1] [--tasks 384]`
 * Needs Debian's python3-sklearn.
 */
import { deepStrictEqual } from 'node:assert';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { startAgent } from '../src/agent/index.js';
import { remove, temporary } from '../test/support/processes.js';
import { findPython } from '../test/support/python.js';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.js';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '1' },
    tasks: { type: 'string', default: '384' },
  },
});
const SIZE = 64;
const MODELS = { forest: 'a random forest of 100 trees', linear: 'a logistic regression' };

/** The Python code that registers `model` under `name`. */
const WAYS = {
  single: 'handler(name=name)(lambda image, context: model.predict([image])[0])',
  batched: `batched(name=name, size=${SIZE}, wait="10ms")(lambda images, context: model.predict(images))`,
};
type Way = keyof typeof WAYS;

const toSource = (way: Way): string => `import sklearn
from quorate import batched, handler
from sklearn.datasets import load_digits
from sklearn.ensemble import RandomForestClassifier
from sklearn.linear_model import LogisticRegression

digits = load_digits()

@handler
def describe(input, context):
    return {"version": sklearn.__version__, "images": digits.data}

def offer(name, model):
    model.fit(digits.data, digits.target)
    ${WAYS[way]}

offer("forest", RandomForestClassifier(random_state=0))
offer("linear", LogisticRegression(solver="liblinear"))
`;

const python = findPython('sklearn');
if (python === null) {
  process.stderr.write('this bench needs python3-sklearn\n');
  process.exit(1);
}

const folder = temporary('python-batches');
const start = (way: Way) => {
  const file = join(folder, `${way}.py`);
  writeFileSync(file, toSource(way));
  return startAgent({
    dataDir: join(folder, way),
    handlers: pathToFileURL(file),
    worker: { python, processes: 1 },
  });
};
// Each way has its own agent. Beside the free slots of a batch, single tasks would not be prefetched.
const agents = { single: await start('single'), batched: await start('batched') };

/** The time ends when the client has all results. */
async function drainBacklog(way: Way, handler: string, inputs: readonly unknown[]) {
  const { client } = agents[way];
  await client.cluster.pause();
  const submitted = await Promise.all(inputs.map((input) => client.submit(handler, input)));

  const startedAt = performance.now();
  await client.cluster.resume();
  const tasks = await Promise.all(submitted.map(({ id }) => client.waitFor(id)));
  const rate = (1000 * inputs.length) / (performance.now() - startedAt);

  if (tasks.some(({ state }) => state !== 'succeeded')) throw new Error(`${handler} has failed`);
  return { rate, digits: tasks.map(({ result }) => result?.value) };
}

async function compare(name: string, inputs: readonly unknown[]) {
  const [single, batched]: [number[], number[]] = [[], []];
  for (let round = 1 - Number(values.warm); round <= Number(values.rounds); round++) {
    progress(`${name}, round ${round}/${values.rounds}`);
    const alone = await drainBacklog('single', name, inputs);
    const together = await drainBacklog('batched', name, inputs);
    deepStrictEqual(together.digits, alone.digits);
    if (round <= 0) continue;
    single.push(alone.rate);
    batched.push(together.rate);
  }
  return { batched: series(batched), single: series(single), ratio: ratios(batched, single) };
}

try {
  const { version, images } = (await agents.single.client.run('describe', null)) as {
    version: string;
    images: number[][];
  };
  const inputs = Array.from({ length: Number(values.tasks) }, (_, n) => images[n % images.length]);

  const rows = [];
  for (const [name, model] of Object.entries(MODELS))
    rows.push({ model, ...(await compare(name, inputs)) });

  progress('');
  printTable(
    `Tasks per second in one process, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
    [`scikit-learn ${version}`, `batches of ${SIZE}`, 'no batches', 'ratio'],
    rows.map(({ model, ...rates }) => [model, ...Object.values(rates).map(spread)]),
  );
  writeResult('python-batches', { ...values, version, size: SIZE, rows });
} finally {
  await Promise.all([agents.single.close(), agents.batched.close()]);
  remove(folder);
}
