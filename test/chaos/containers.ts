import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TaskRequest } from '../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../src/protocol/schemas/tasks.ts';
import { sleep, systemClock } from '../../src/shared/clock.ts';
import { CANNOT_RUN } from '../runner/checks/part.ts';
import { IMAGE, PrivateEngine } from '../support/containers/private-engine.ts';
import { LocalCluster } from '../support/local-cluster.ts';
import { SimRandom } from '../support/simulated/random.ts';

/**
 * Containers are started, cancelled and killed while their worker and their engine are killed and
 * started again. Each task ends as it should, no epoch has run twice, and no container is left.
 * `node test/chaos/containers.ts [containers] [seed]`
 */

/** The run fails if no task finishes for this long. */
const WAIT_MS = 600_000;
const TASKS_BETWEEN_FAULTS = 6;
const NODE = 'containers';
const FAULTS = [
  'workerIsKilled',
  'workerStops',
  'engineIsKilled',
  'engineStops',
  'containersAreKilled',
] as const;

interface Plan {
  readonly request: TaskRequest & { readonly id: string };
  readonly end: 'succeeded' | 'failed' | 'cancelled';
}

async function main(containers: number, seed: number): Promise<void> {
  const random = new SimRandom(seed, 'containers');
  const folder = mkdtempSync(join(tmpdir(), 'quorate-chaos-containers-'));
  const starts = join(folder, 'starts');
  writeFileSync(starts, '');
  const engine = await PrivateEngine.start();
  const cluster = await LocalCluster.start({
    managers: 1,
    workers: [],
    directory: folder,
    workerArgs: ['--docker-host', engine.socket, '--slots', '12', '--drain-timeout', '0s'],
  });
  cluster.restartOnExit = true;

  try {
    const { client } = cluster;
    let worker = cluster.startWorker(NODE);
    await worker.ready;

    const plans = Array.from({ length: containers }, (_, at) =>
      draw(random, `c${seed}-${at}`, starts),
    );
    await client.submitMany(plans.map(({ request }) => request));

    let isOver = false;
    const cancelled = Promise.all(
      plans
        .filter(({ end }) => end === 'cancelled')
        .map(async ({ request }) => {
          while ((await client.getTask(request.id)).state !== 'running')
            await sleep(systemClock, 200);
          await client.cancel(request.id);
        }),
    );

    let finished = 0;
    let lastFinishedMs = systemClock.nowMs();
    const ends = Promise.all(
      plans.map(async ({ request }) => {
        const view = await waitForEnd(client, request.id);
        finished++;
        lastFinishedMs = systemClock.nowMs();
        return view;
      }),
    ).finally(() => {
      isOver = true;
    });
    // Avoid unhandled rejections, so that the error that ends the run is reported first.
    for (const promise of [cancelled, ends]) promise.catch(() => {});

    const faultCounts = new Map<string, number>();
    while (!isOver) {
      // On a slow machine, faults that only follow the clock would interrupt every container. So
      // half of the faults first wait until some more tasks have finished.
      const goal = finished + (random.fraction() < 0.5 ? TASKS_BETWEEN_FAULTS : 0);
      while (!isOver && finished < goal) {
        if (systemClock.nowMs() - lastFinishedMs > WAIT_MS)
          throw new Error(`only ${finished} of ${containers} tasks have finished`);
        await sleep(systemClock, 100);
      }
      await Promise.race([ends, sleep(systemClock, 1000 + random.fraction() * 5000)]);
      if (isOver) break;

      const fault = FAULTS[
        Math.floor(random.fraction() * FAULTS.length)
      ] as (typeof FAULTS)[number];
      faultCounts.set(fault, (faultCounts.get(fault) ?? 0) + 1);
      if (fault === 'containersAreKilled') {
        // Kill containers from outside. Their tasks are retried.
        for (const id of engine.docker('ps', '-q').split('\n').slice(0, 3))
          if (id !== '') engine.try('kill', id);
      } else if (fault === 'engineIsKilled' || fault === 'engineStops') {
        await engine.end(fault === 'engineStops' ? 'SIGTERM' : 'SIGKILL');
        await engine.begin();
      } else {
        if (fault === 'workerStops') await cluster.stopOne(worker, 60_000);
        else await cluster.kill(worker);
        worker = cluster.startWorker(NODE);
        await worker.ready;
      }
    }

    const views = await ends;
    await cancelled;
    process.stdout.write(
      `${[...faultCounts].map(([fault, times]) => `${fault} ${times}`).join(', ')}\n`,
    );

    for (const [at, view] of views.entries()) {
      const { end, request } = plans[at] as Plan;
      const reported = `${request.id} is reported as ${view.state} (${view.result?.error}), expected ${end}`;
      // A task may finish before its cancellation arrives.
      if (view.state !== end && !(end === 'cancelled' && view.state === 'succeeded'))
        throw new Error(reported);
      if (view.state === 'succeeded' && !view.result?.output.endsWith(`last ${request.id}\n`))
        throw new Error(`${request.id} lost its last line: ${JSON.stringify(view, null, 2)}`);
    }

    const epochs = readFileSync(starts, 'utf8').trim().split('\n');
    const twice = epochs.find((epoch, at) => epochs.indexOf(epoch) !== at);
    if (twice !== undefined) throw new Error(`epoch ${twice} ran twice`);

    for (
      let left = engine.docker('ps', '-aq'), tries = 0;
      left !== '';
      left = engine.docker('ps', '-aq'), tries += 1
    ) {
      if (tries > 100)
        throw new Error(`containers are left:\n${engine.docker('ps', '-a', '--no-trunc')}`);
      await sleep(systemClock, 300);
    }

    cluster.assertNobodyDied();
    process.stdout.write(
      `${containers} tasks in ${epochs.length} containers; none is left, and none ran twice\n`,
    );
  } finally {
    await cluster.close();
    engine.close();
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
  }
}

/**
 * Waits until a task has ended, and retries the task if our own kills have made it look poisonous.
 *
 * EXCUSE(innocent-but-poisonous): after two kills of its worker, a task runs alone. If a third kill
 * happens to hit that run, the cluster has to blame the task.
 */
async function waitForEnd(client: LocalCluster['client'], id: string): Promise<TaskView> {
  for (;;) {
    const view = await client.waitFor(id);
    const losses = view.attempts.filter(
      ({ outcome, assignedAt }) => outcome === 'lost' && assignedAt >= view.retriedAt,
    );
    if (!view.result?.error?.startsWith('poisonous:') || losses.length < 3) return view;
    process.stdout.write(`${id} was blamed for ${losses.length} kills, and is retried\n`);
    await client.retry(id);
  }
}

function drawEnd(random: SimRandom): Plan['end'] {
  const fraction = random.fraction();
  if (fraction < 0.7) return 'succeeded';
  return fraction < 0.85 ? 'failed' : 'cancelled';
}

/** Draws a task. Each of its attempts appends its epoch to the file `starts`. */
function draw(random: SimRandom, id: string, starts: string): Plan {
  const end = drawEnd(random);
  const seconds = end === 'cancelled' ? 1000 : (random.fraction() * 3).toFixed(2);
  const script = `echo $QUORATE_EPOCH >> /starts; sleep ${seconds}; echo "last ${id}"; exit ${end === 'failed' ? 9 : 0}`;
  return {
    end,
    request: {
      id,
      run: {
        type: 'container',
        image: IMAGE,
        network: 'none',
        command: ['sh', '-c', script],
        mounts: [{ source: starts, target: '/starts' }],
      },
      maxAttempts: 100,
      nonRetryableExitCodes: [9],
      backoff: { delay: 100, maxDelay: 100 },
      stopTimeout: 500,
      resources: { memoryMiB: 16 },
    },
  };
}

const missing = PrivateEngine.missing();
if (missing !== null) {
  process.stderr.write(`${missing}\n`);
  process.exitCode = CANNOT_RUN;
} else {
  const seed = Number(process.argv[3] ?? process.env['SEEDS'] ?? Math.floor(Math.random() * 1e6));
  process.stdout.write(`SEED=${seed}\n`);
  await main(Number(process.argv[2] ?? 200), seed);
}
