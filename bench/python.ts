/**
 * Python functions that return their input, with four processes and stored results: an embedded
 * agent beside Celery, with late acknowledgements, on a Redis that syncs every write. Each side
 * drains a waiting backlog with its default settings, and the sides take turns.
 * `node bench/python.ts [--rounds 5] [--warm 1] [--warm-seconds 40] [--tasks 2000]`
 * Needs Debian's redis-server, python3-celery and python3-redis.
 */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs, promisify } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import { end, remove, start, temporary } from '../test/support/processes.ts';
import { findPython } from '../test/support/python.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { takeTurns, WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import { importPackage } from './support/package.ts';
import { startRedis } from './support/redis.ts';
import { readVersions } from './support/versions.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '1' },
    tasks: { type: 'string', default: '2000' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const PROCESSES = 4;
const GOALS = [1, 2];
const tasks = Number(values.tasks);
/** The rate is taken between these counts of stored results, so that no start or end is in it. */
const [FROM, TO] = [Math.round(tasks * 0.1), Math.round(tasks * 0.9)];

const python = findPython('celery', 'redis');
const redis = python === null ? null : await startRedis();
if (python === null || redis === null) {
  process.stderr.write('this bench needs redis-server, python3-celery and python3-redis\n');
  process.exit(1);
}

const folder = temporary('python');
writeFileSync(
  join(folder, 'tasks.py'),
  'from quorate import handler\n@handler\ndef work(n, context): return n\n',
);
// As a program, it prints the rate of one round. It fills a list that the worker
// does not read, and then renames that, so the worker stays warm between rounds, as ours does.
writeFileSync(
  join(folder, 'jobs.py'),
  `import time, celery, redis
app = celery.Celery("jobs", broker="redis://127.0.0.1:${redis.port}/0", backend="redis://127.0.0.1:${redis.port}/1")
@app.task(name="work", acks_late=True)
def work(n): return n

if __name__ == "__main__":
    broker, results = (redis.Redis(port=${redis.port}, db=db) for db in (0, 1))
    def reach(count):
        while (stored := results.dbsize()) < count: time.sleep(0.02)
        return stored, time.monotonic()
    results.flushdb()
    for n in range(${tasks}): work.apply_async([n], queue="held")
    broker.rename("held", "celery")
    (first, began), (last, ended), _ = reach(${FROM}), reach(${TO}), reach(${tasks})
    print('{"rate": %f, "version": "%s"}' % ((last - first) / (ended - began), celery.__version__), flush=True)
`,
);

const celery = start(python, [
  ...['-m', 'celery', '--workdir', folder, '-A', 'jobs', 'worker', '-c', String(PROCESSES)],
  ...['--without-mingle', '--without-gossip'],
]);
let version = '';

async function measureCelery(python: string): Promise<number> {
  const { stdout } = await promisify(execFile)(python, [join(folder, 'jobs.py')]);
  const printed: { rate: number; version: string } = JSON.parse(stdout);
  version = printed.version;
  return printed.rate;
}

const { startAgent } = await importPackage(packageRoot(), 'agent');
const { client, worker, close } = await startAgent({
  dataDir: join(folder, 'data'),
  handlers: pathToFileURL(join(folder, 'tasks.py')),
  worker: { python, processes: PROCESSES },
});

async function measureQuorate(): Promise<number> {
  await client.cluster.pause();
  await Promise.all(Array.from({ length: tasks }, (_, n) => client.submit('work', n)));
  const times: number[] = [];
  const drained = new Promise<void>((resolve) => {
    // The event comes when the manager has stored the result.
    worker.on('succeeded', function onSucceeded() {
      if (times.push(performance.now()) < tasks) return;
      worker.off('succeeded', onSucceeded);
      resolve();
    });
  });
  await client.cluster.resume();
  await drained;
  return (1000 * (TO - FROM)) / ((times[TO] as number) - (times[FROM] as number));
}

try {
  const [ours, theirs]: [number[], number[]] = [[], []];
  const sides = [
    { measure: measureQuorate, rates: ours },
    { measure: () => measureCelery(python), rates: theirs },
  ];

  await warmUp(sides, warmSeconds, ({ measure }) => measure());
  for (const { side, round } of takeTurns(sides, Number(values.rounds), Number(values.warm))) {
    progress(`round ${round}/${values.rounds}`);
    const rate = await side.measure();
    if (round > 0) side.rates.push(rate);
  }

  progress('');
  const row = { quorate: series(ours), celery: series(theirs), ratio: ratios(ours, theirs) };
  const verdicts = GOALS.map((goal) => `${goal} ${row.ratio.median >= goal ? 'met' : 'MISSED'}`);
  printTable(
    `Tasks per second in ${PROCESSES} processes, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
    ['Quorate', `Celery ${version}`, 'ratio', 'goals'],
    [[...Object.values(row).map(spread), verdicts.join(', ')]],
  );
  const versions = { Celery: version, ...readVersions('Redis') };
  writeResult('python', { versions, ...values, warmSeconds, rows: [row] });
} finally {
  await Promise.all([close(), end(celery)]);
  await redis.stop();
  remove(folder);
}
