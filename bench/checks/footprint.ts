/**
 * The size of the managers' databases while many tasks pass through a cluster that keeps few. At
 * each stop, one database's peak size since the last stop is compared with its content. Exits with
 * 1 above LIMIT.
 * `node bench/checks/footprint.ts [--tasks 10000000] [--kept 100000] [--stops 5] [--event-retention
 * 1GiB]`
 */
import { cpSync, type Dirent, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { Level } from 'level';
import { QuorateClient } from '../../src/client/index.ts';
import { Worker } from '../../src/worker/index.ts';
import { DATABASE } from '../../storage/directory.ts';
import { remove, temporary, waitFor } from '../../test/support/processes.ts';
import { number, printTable, progress } from '../../test/support/report.ts';
import { QuorateProcesses } from '../support/quorate.ts';

/** The largest allowed ratio of size to content. */
const LIMIT = 3;
const LOOK_EVERY_MS = 250;
const MANAGERS = 3;
const WORKERS = 20;
const SLOTS = 50;
const CALLERS = 4;
const PER_SUBMIT = 100;
/** At most this many tasks are pending. */
const AHEAD = 10_000;

const { values } = parseArgs({
  options: {
    tasks: { type: 'string', default: '10000000' },
    kept: { type: 'string', default: '100000' },
    stops: { type: 'string', default: '5' },
    'event-retention': { type: 'string', default: '1GiB' },
    'log-retention-bytes': { type: 'string', default: String(64 << 20) },
  },
});
const tasks = Number(values.tasks);
const stops = Number(values.stops);

/** Tolerates files that are deleted meanwhile. */
function getSize(directory: string): number {
  let entries: Dirent[] = [];
  try {
    entries = readdirSync(directory, { withFileTypes: true });
  } catch {}
  return entries.reduce((sum, entry) => {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) return sum + getSize(path);
    return sum + (statSync(path, { throwIfNoEntry: false })?.size ?? 0);
  }, 0);
}

interface Held {
  /** The uncompressed size of all live keys and values. */
  readonly bytes: number;
  /** The size of a fully compacted copy. It is smaller, because LevelDB compresses its tables. */
  readonly compactedBytes: number;
}

/** The manager must be stopped. */
async function held(database: string): Promise<Held> {
  const copy = temporary('footprint');
  try {
    cpSync(database, copy, { recursive: true });
    const level = new Level<Buffer, Buffer>(copy, {
      keyEncoding: 'buffer',
      valueEncoding: 'buffer',
    });
    let bytes = 0;
    for await (const [key, value] of level.iterator()) bytes += key.length + value.length;
    // The types of `level` lack the methods that browsers do not have.
    await (
      level as unknown as { compactRange(from: Buffer, to: Buffer): Promise<void> }
    ).compactRange(Buffer.alloc(0), Buffer.alloc(32, 0xff));
    await level.close();
    return { bytes, compactedBytes: getSize(copy) };
  } finally {
    remove(copy);
  }
}

const megabytes = (bytes: number): string => `${(bytes / 1e6).toFixed(1)} MB`;

const quorate = await QuorateProcesses.start({
  managers: MANAGERS,
  flags: [
    '--max-finished-tasks',
    values.kept,
    '--event-retention',
    values['event-retention'],
    '--log-retention-bytes',
    values['log-retention-bytes'],
  ],
});
const managers = [...quorate.addresses];
const client = new QuorateClient({ managers, requestTimeout: 60_000 });

let ran = 0;
const workers = Array.from(
  { length: WORKERS },
  (_, at) =>
    new Worker({
      nodeId: `bench-${at}`,
      managers,
      capacity: { cpuMillis: 0, memoryMiB: 0, slots: SLOTS },
      handlers: { noop: () => void ran++ },
      exec: false,
      dataDir: null,
    }),
);

const databases = quorate.local.places.map(({ directory }) => join(directory, DATABASE));
let largest = databases.map(() => 0);
const looking = setInterval(() => {
  largest = databases.map((database, at) => Math.max(largest[at] as number, getSize(database)));
}, LOOK_EVERY_MS);

const rows: string[][] = [];
let worst = 0;
try {
  await Promise.all(workers.map((worker) => worker.start()));
  let submitted = 0;
  for (let stop = 1; stop <= stops; stop++) {
    const until = Math.round((tasks * stop) / stops);
    const submit = async (): Promise<void> => {
      while (submitted < until) {
        const count = Math.min(PER_SUBMIT, until - submitted);
        submitted += count;
        await client.submitMany(
          Array.from({ length: count }, (_, at) => ({
            run: {
              type: 'handler' as const,
              name: 'noop',
              input: { path: `/srv/images/${submitted + at}.jpg` },
            },
          })),
        );
        while (submitted - ran > AHEAD) await sleep(5);
        if (submitted % 10_000 === 0) progress(`${number(submitted)} of ${number(tasks)} tasks`);
      }
    };
    await Promise.all(Array.from({ length: CALLERS }, submit));
    await waitFor(
      'all tasks to run',
      async () => (ran >= until ? true : null),
      180_000,
      () => `${ran} of ${until}`,
    );

    const id = ((stop - 1) % MANAGERS) + 1;
    await quorate.kill(id, 'SIGTERM');
    const grown = largest[id - 1] as number;
    const rest = await held(databases[id - 1] as string);
    quorate.startManager(id);
    largest = largest.map(() => 0);

    worst = Math.max(worst, grown / rest.bytes);
    rows.push([
      number(until),
      `m${id}`,
      megabytes(grown),
      megabytes(rest.bytes),
      megabytes(rest.compactedBytes),
      (grown / rest.bytes).toFixed(2),
    ]);
  }
} finally {
  clearInterval(looking);
  await Promise.all(workers.map((worker) => worker.close()));
  await client.close();
  await quorate.stop();
}

printTable(
  "A manager's database, in bytes on disk",
  ['tasks that passed', 'manager', 'largest', 'holds', 'the same, compacted', 'ratio'],
  rows,
);

if (worst > LIMIT) {
  process.stderr.write(
    `a directory took ${worst.toFixed(2)} times what it held; the limit is ${LIMIT}\n`,
  );
  process.exitCode = 1;
}
