import { execFile } from 'node:child_process';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { devNull } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import { QuorateClient } from '../../src/client/index.ts';
import { VERSIONS } from '../../src/model/versions.ts';
import { fetchWith } from '../support/e2e/http.ts';
import { packageRoot } from '../support/package-root.ts';
import { waitFor } from '../support/wait.ts';
import type { Stage } from './faults.ts';
import { type HistoryRun, type Phase, runHistory } from './linearizability.ts';
import { makeNextBuild } from './next-build.ts';

/**
 * Runs real managers, workers and CLIs of two builds in one cluster, while clients submit, read and
 * cancel the same few tasks at every manager. Managers switch builds back and forth, one by one.
 * The client history is then checked as in linearizability.ts.
 */

interface Build {
  readonly name: string;
  /** The entry point of its CLI. */
  readonly main: string;
  readonly release: string;
}

const OPERATIONS = 25;
const EXIT_OUT = 78;
const MANAGERS = [1, 2, 3];

export const buildIn = (name: string, folder: string): Build => {
  const { bin, version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as {
    readonly version: string;
    readonly bin: { readonly quorate: string };
  };
  const main = join(folder, bin.quorate);
  if (!existsSync(main))
    throw new Error(`${folder} holds no build (${bin.quorate}): run make build there`);
  return { name, main, release: version };
};

/** Tracks which build each process runs. */
class Fleet {
  readonly before: Build;
  readonly after: Build;
  readonly #managers = new Map<number, Build>();
  readonly #log: (line: string) => void;
  #tasks = 0;

  constructor(before: Build, after: Build, tell: (line: string) => void) {
    this.before = before;
    this.after = after;
    this.#log = tell;
  }

  /** The entry point used to start the named process. */
  readonly mainOf = (name: string): string => {
    const server = /^manager (\d)$/.exec(name)?.[1];
    if (server !== undefined) return this.of(Number(server)).main;
    return name.endsWith('after') ? this.after.main : this.before.main;
  };

  of(serverId: number): Build {
    return this.#managers.get(serverId) ?? this.before;
  }

  /** With `kill`, the manager is killed instead of stopped gracefully. */
  async change(stage: Stage, serverId: number, build: Build, kill = false): Promise<void> {
    const { cluster } = stage;
    const child = cluster.managers.get(serverId);
    if (child === undefined) throw new Error(`manager ${serverId} is not running`);
    if (kill) await cluster.kill(child);
    else if (!(await cluster.stopOne(child)).clean)
      throw new Error(
        `${child.name} (${this.of(serverId).name}) did not stop cleanly${child.lastLines()}`,
      );

    this.#managers.set(serverId, build);
    await cluster.startManager(serverId).ready;
    await stage.acknowledged(1, [serverId]);
  }

  /**
   * Lets a manager of each build lead in turn, and checks that clients of both builds can run tasks
   * on workers of both.
   */
  async everybodyWorks(stage: Stage): Promise<void> {
    const client = new QuorateClient({
      managers: stage.cluster.addresses,
      ...stage.cluster.credentials,
      requestTimeout: 90_000,
    });
    try {
      for (const build of new Set(MANAGERS.map((id) => this.of(id)))) {
        const serverId = MANAGERS.find((id) => this.of(id) === build) as number;
        await waitFor(`manager ${serverId} to lead`, async () => {
          if ((await stage.leaderAmong(MANAGERS)) === serverId) return true;
          await client.managers.transferLeadership(`m${serverId}`).catch(() => undefined);
          return false;
        });

        await stage.acknowledged(OPERATIONS, MANAGERS);
        await Promise.all([
          this.#run(stage, this.before, 'after'),
          this.#run(stage, this.after, 'before'),
        ]);
      }
    } finally {
      await client.close();
    }
    this.#log(
      `managers: ${MANAGERS.map((id) => this.of(id).name).join(', ')}: each build has led, and all are served`,
    );
  }

  async #run({ cluster }: Stage, caller: Build, worker: string): Promise<void> {
    const word = `task-${++this.#tasks}`;
    const output = await quorate(caller, cluster, [
      'run',
      '--constraint',
      `build=${worker}`,
      '--',
      'echo',
      word,
    ]);
    if (output.code !== 0 || output.stdout.trim() !== word)
      throw new Error(`run by ${caller.name}, on the worker ${worker}: ${JSON.stringify(output)}`);
  }
}

export interface CliResult {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs the command of a build as the cluster's admin. */
export async function quorate(
  { main }: Pick<Build, 'main'>,
  cluster: Stage['cluster'],
  args: readonly string[],
  variables: NodeJS.ProcessEnv = {},
): Promise<CliResult> {
  const env = {
    ...process.env,
    NO_COLOR: '1',
    QUORATE_CONFIG: devNull,
    QUORATE_MANAGERS: cluster.addresses.join(','),
    QUORATE_TOKEN: cluster.credentials.token,
    ...variables,
  };
  try {
    return { code: 0, ...(await promisify(execFile)(process.execPath, [main, ...args], { env })) };
  } catch (error) {
    const { code, stdout, stderr } = error as unknown as CliResult;
    return { code, stdout, stderr };
  }
}

/** Starts one worker of each build. */
const startWorkers: Phase = async ({ cluster }) => {
  for (const build of ['before', 'after'])
    await cluster.startWorker(build, ['--label', `build=${build}`]).ready;
};

/** Upgrade, roll back, and upgrade again. The last round kills the managers. */
const rolling = (fleet: Fleet): Phase[] => [
  ...MANAGERS.map((id) => async (stage: Stage): Promise<void> => {
    await fleet.change(stage, id, fleet.after);
    await fleet.everybodyWorks(stage);
  }),
  ...[...MANAGERS].reverse().map((id) => async (stage: Stage): Promise<void> => {
    await fleet.change(stage, id, fleet.before);
    await fleet.everybodyWorks(stage);
  }),
  async (stage) => {
    for (const id of MANAGERS) await fleet.change(stage, id, fleet.after, true);
    await fleet.everybodyWorks(stage);
  },
];

/** Something that needs the cluster version of the newer build. */
interface Feature {
  readonly name: string;
  readonly path: string;
  readonly body: object;
}

const NEW_FIELD: Feature = {
  name: 'the new field',
  path: '/v1/tasks',
  body: { id: 'trial', trial: 'new', run: { type: 'exec', argv: ['true'] } },
};

/** The feature is accepted only once the upgrade is finished, and the older build only before. */
const finishing = (fleet: Fleet, feature: Feature | null, tell: (line: string) => void): Phase => {
  return async (stage) => {
    const { cluster } = stage;
    const submit = async ({ path, body }: Feature): Promise<string> => {
      const address = cluster.addressOf(await stage.leaderAmong(MANAGERS));
      const response = await fetchWith(cluster.credentials, `${address}${path}`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify(body),
      });
      const output = (await response.json()) as { readonly code?: string };
      return output.code ?? 'taken';
    };

    if (feature !== null)
      expect(
        `${feature.name} before the upgrade is finished`,
        await submit(feature),
        'upgradeUnfinished',
      );

    // The leader looks at the managers' versions only once a second.
    await waitFor('status to say until when the older build can come back', async () => {
      const { stdout } = await quorate(fleet.after, cluster, ['status']);
      return /^upgrade .* can come back until /m.test(stdout);
    });

    const finished = await quorate(fleet.after, cluster, ['upgrade', 'finish']);
    expect('quorate upgrade finish', finished.code, 0, finished.stderr);
    if (feature !== null) {
      await waitFor(
        `${feature.name} to be accepted`,
        async () => (await submit(feature)) === 'taken',
      );
      tell(`${feature.name}: rejected before the upgrade was finished, and accepted after it`);
    }
    await fleet.everybodyWorks(stage);

    const child = cluster.managers.get(3);
    if (child === undefined) throw new Error('manager 3 is not running');
    await cluster.stopOne(child);
    const rejected = cluster.startManager(3, fleet.before.main);
    const exit = await cluster.stopsItself(rejected);
    expect('the older build', exit.code, EXIT_OUT, rejected.lastLines());
    expect(
      'its final error message',
      rejected.lastLines().includes(`Start Quorate ${fleet.after.release} or a newer release`),
      true,
      rejected.lastLines(),
    );

    await cluster.startManager(3).ready;
    await stage.acknowledged(1, [3]);
  };
};

function expect(what: string, found: unknown, wanted: unknown, more = ''): void {
  if (found !== wanted)
    throw new Error(
      `${what}: ${JSON.stringify(found)} instead of ${JSON.stringify(wanted)} ${more}`,
    );
}

export function runUpgrade(
  before: Build,
  after: Build,
  options: {
    /** null if the newer build has no request that needs its cluster version. */
    readonly feature: Feature | null;
    readonly seed: number;
    readonly tell: (line: string) => void;
  },
): Promise<HistoryRun> {
  const fleet = new Fleet(before, after, options.tell);
  const hasNewVersion = options.feature !== null || VERSIONS.releases.includes(after.release);
  return runHistory({
    plan: {
      phases: [
        startWorkers,
        ...rolling(fleet),
        ...(hasNewVersion ? [finishing(fleet, options.feature, options.tell)] : []),
      ],
    },
    seed: options.seed,
    tell: options.tell,
    mainOf: fleet.mainOf,
  });
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      base: { type: 'string' },
      seed: { type: 'string', default: String(Date.now() % 1_000_000) },
    },
  });
  const tell = (line: string): void => void process.stderr.write(`${line}\n`);

  const own = buildIn('this build', packageRoot());
  const seed = Number(values.seed);
  const next = makeNextBuild();
  const base = values.base === undefined ? null : buildIn('base', resolve(values.base));
  const pairs: readonly (readonly [Build, Build, Feature | null])[] = [
    ...(base === null ? [] : [[base, own, null] as const]),
    [own, buildIn('the next build', next), NEW_FIELD],
  ];

  let wrong = 0;
  for (const [before, after, feature] of pairs) {
    process.stdout.write(`upgrade: ${before.name} to ${after.name} and back, --seed ${seed}\n`);
    const run = await runUpgrade(before, after, { feature, seed, tell });
    for (const fault of [
      ...run.faults,
      ...run.unclean.map((name) => `${name} did not end cleanly`),
    ]) {
      process.stdout.write(`${fault}\n`);
      wrong += 1;
    }
    process.stdout.write(
      `${run.faults.length === 0 ? 'linearizable' : 'NOT LINEARIZABLE'}: ${run.operations} operations of ${run.tasks} tasks\n`,
    );
  }

  rmSync(next, { recursive: true, force: true });
  return wrong === 0 ? 0 : 1;
}

if (process.argv[1] === import.meta.filename) {
  main().then(
    (code) => {
      process.exitCode = code;
    },
    (error: unknown) => {
      process.stderr.write(`error: ${error instanceof Error ? error.message : String(error)}\n`);
      process.exitCode = 2;
    },
  );
}
