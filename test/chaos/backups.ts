import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freePort } from '../../src/cli/lib/processes/children.ts';
import { QuorateClient } from '../../src/client/index.ts';
import { streamBackup } from '../../src/client/transport/http-call.ts';
import { openBackup, saveBackup } from '../../src/manager/backups/file.ts';
import { restore } from '../../src/manager/bootstrap/restore.ts';
import type { TaskView } from '../../src/protocol/schemas/tasks.ts';
import { sleep, systemClock } from '../../src/shared/clock.ts';
import { fraction, systemRandom } from '../../src/shared/random.ts';
import { LocalCluster } from '../support/local-cluster.ts';
import { startManager } from '../support/manager/in-process-cluster.ts';
import { seededRandom } from '../support/seeded-random.ts';
import { waitFor } from '../support/wait.ts';

/**
 * Takes backups from random managers of a busy cluster while leaders are killed. Restores each
 * backup and checks that it contains everything acknowledged before it began.
 * Usage: node test/chaos/backups.ts BACKUPS [SEED]
 */
export interface BackupRun {
  readonly acknowledged: number;
  readonly finished: number;
  readonly leaderKills: number;
  /** Data that was missing or different in a restored cluster. */
  readonly faults: readonly string[];
}

const WRITERS = 4;
const PAUSE_MS = 10;
const WAIT_MS = 90_000;
/** A leader is killed after every Nth backup. */
const KILL_EVERY = 5;
const HANDLERS = join(import.meta.dirname, '../support/e2e/handlers.ts');

/** The parts of a finished task that must never change. */
const getOutcome = ({ state, result }: TaskView): string => JSON.stringify({ state, result });

export async function backUp(
  backups: number,
  seed: number,
  tell: (line: string) => void,
): Promise<BackupRun> {
  const random = seededRandom(seed);
  const directory = mkdtempSync(join(tmpdir(), 'quorate-backups-'));
  const cluster = await LocalCluster.start({
    managers: 3,
    workers: ['w1'],
    directory,
    workerArgs: ['--handlers', HANDLERS],
  });
  cluster.restartOnExit = true;
  const client = new QuorateClient({
    managers: cluster.addresses,
    ...cluster.credentials,
    requestTimeout: WAIT_MS,
  });

  const acknowledged = new Set<string>();
  const finished = new Map<string, string>();
  const faults: string[] = [];
  let leaderKills = 0;
  let isOver = false;
  let writeError: Error | null = null;

  /** Half of the tasks run. The others wait, because no worker has their handler. */
  const write = async (writer: number): Promise<void> => {
    for (let next = 0; !isOver; next += 1) {
      const id = `w${writer}-${next}`;
      await client.submit({
        id,
        run: { type: 'handler', name: next % 2 === 0 ? 'digest' : 'nobody', input: { text: id } },
        maxAttempts: 100,
      });
      acknowledged.add(id);
      if (next % 10 === 0) finished.set(id, getOutcome(await client.waitFor(id)));
      await sleep(systemClock, PAUSE_MS);
    }
  };
  const writing = Promise.all(Array.from({ length: WRITERS }, (_, writer) => write(writer))).catch(
    (error: Error) => {
      writeError = error;
    },
  );

  try {
    for (let round = 1; round <= backups; round += 1) {
      const enough = acknowledged.size + WRITERS;
      await waitFor('more submits', () => {
        if (writeError !== null) throw writeError;
        return acknowledged.size >= enough;
      });

      const before = [...acknowledged];
      const ended = new Map(finished);
      const address = cluster.addresses[
        Math.floor(fraction(random) * cluster.addresses.length)
      ] as string;
      const file = join(directory, 'backup');
      let output = '';
      await waitFor(
        'a backup',
        async () => {
          const response = await streamBackup(address, WAIT_MS, cluster.credentials);
          // A backup fails while there is no leader.
          if (response.kind === 'ok') return saveBackup(file, response.bytes);
          output = JSON.stringify(response);
          return false;
        },
        () => output,
      );

      faults.push(
        ...(await compare(file, join(directory, 'restored'), before, ended)).map(
          (text) => `backup ${round}: ${text}`,
        ),
      );
      tell(
        `backup ${round} of ${backups}: ${before.length} tasks acknowledged before it, ${ended.size} seen to end; ${faults.length} faults so far`,
      );

      if (round % KILL_EVERY === 0) {
        const leader = await cluster.leader();
        const child = cluster.managers.get(leader);
        if (child !== undefined) await cluster.kill(child);
        leaderKills += 1;
        await cluster.startManager(leader).ready;
      }
    }

    isOver = true;
    await writing;
    if (writeError !== null) throw writeError;
    cluster.assertNobodyDied();
    return { acknowledged: acknowledged.size, finished: finished.size, leaderKills, faults };
  } finally {
    isOver = true;
    await writing;
    await client.close();
    await cluster.close();
    rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  }
}

/** Restores the file, starts its manager in this process, and checks all tasks. */
async function compare(
  file: string,
  data: string,
  acknowledged: readonly string[],
  finished: ReadonlyMap<string, string>,
): Promise<string[]> {
  const taken = new Set<number>();
  const [api, peer] = [await freePort(taken, null), await freePort(taken, null)];
  await restore(await openBackup(file), {
    directory: data,
    name: 'restored',
    random: systemRandom,
    wallMs: systemClock.wallMs(),
  });

  const flags = {
    dataDir: data,
    name: 'restored',
    insecure: true,
    listen: `127.0.0.1:${api}`,
    listenPeer: `127.0.0.1:${peer}`,
  };
  const manager = await startManager(flags);
  const client = new QuorateClient({ managers: [manager.apiAddress], requestTimeout: WAIT_MS });

  try {
    const faults: string[] = [];
    const held = new Map<string, TaskView>();
    for await (const task of client.listTasks()) held.set(task.id, task);

    for (const id of acknowledged)
      if (!held.has(id)) faults.push(`${id} was acknowledged, and is missing`);
    for (const [id, outcome] of finished) {
      const task = held.get(id);
      if (task !== undefined && getOutcome(task) !== outcome)
        faults.push(`${id} finished with ${outcome}, but was restored as ${getOutcome(task)}`);
    }
    for (const { id, state } of held.values())
      if (state === 'assigned' || state === 'running')
        faults.push(`${id} is ${state} in a cluster that is paused`);
    if (manager.replica.state.paused.size === 0) faults.push('the cluster is not paused');
    return faults;
  } finally {
    await client.close();
    await manager.stop();
    rmSync(data, { recursive: true, force: true });
  }
}

if (process.argv[1] === import.meta.filename) {
  const backups = Number(process.argv[2] ?? '50');
  const seed = Number(process.argv[3] ?? Math.floor(systemClock.wallMs() % 1_000_000));
  console.log(`${backups} backups under load, seed ${seed}`);

  const { acknowledged, finished, leaderKills, faults } = await backUp(backups, seed, (line) =>
    console.log(line),
  );
  console.log(
    `${acknowledged} submits were acknowledged, ${finished} tasks seen to end, ${leaderKills} leaders killed`,
  );
  for (const fault of faults.slice(0, 20)) console.log(fault);
  console.log(`${backups} backups restored, ${faults.length} faults`);
  process.exitCode = faults.length === 0 && acknowledged > 0 && finished > 0 ? 0 : 1;
}
