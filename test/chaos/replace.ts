import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { QuorateClient } from '../../src/client/index.ts';
import type { ManagerView } from '../../src/protocol/schemas/managers.ts';
import { sleep, systemClock } from '../../src/shared/clock.ts';
import { fraction } from '../../src/shared/random.ts';
import { LocalCluster } from '../support/local-cluster.ts';
import { seededRandom } from '../support/seeded-random.ts';
import { waitFor } from '../support/wait.ts';

/**
 * Replaces each manager's disk in turn with an empty one, while clients submit and the leader is
 * killed at random moments. In the end every manager must have every acknowledged task.
 * Usage: node test/chaos/replace.ts ROUNDS [SEED]
 */
export interface ReplaceRun {
  readonly acknowledged: number;
  readonly leaderKills: number;
  /** Acknowledged ids that a manager does not have at the end. */
  readonly missing: readonly string[];
}

const WRITERS = 4;
const PAUSE_MS = 5;
const WAIT_MS = 90_000;

/** The stages of the replacement at which the leader may be killed. */
const MOMENTS = ['starts', 'is admitted', 'votes'] as const;
/** The maximum number of further submits before the kill. */
const MORE_SUBMITS = 100;

export async function replaceDisks(
  rounds: number,
  seed: number,
  tell: (line: string) => void,
): Promise<ReplaceRun> {
  const random = seededRandom(seed);
  const directory = mkdtempSync(join(tmpdir(), 'quorate-replace-'));
  const cluster = await LocalCluster.start({
    managers: 3,
    workers: [],
    directory,
    managerArgs: ['--replace-after', '500ms'],
  });
  cluster.restartOnExit = true;
  const client = new QuorateClient({
    managers: cluster.addresses,
    ...cluster.credentials,
    requestTimeout: WAIT_MS,
  });
  const acknowledged = new Set<string>();
  let isOver = false;
  let leaderKills = 0;

  const write = async (writer: number): Promise<void> => {
    for (let next = 0; !isOver; next += 1) {
      const { id } = await client.submit({
        id: `w${writer}-${next}`,
        run: { type: 'handler', name: 'nobody' },
      });
      acknowledged.add(id);
      await sleep(systemClock, PAUSE_MS);
    }
  };
  let writeError: Error | null = null;
  const writing = Promise.all(Array.from({ length: WRITERS }, (_, writer) => write(writer))).catch(
    (error: Error) => {
      writeError = error;
    },
  );

  let seen = '';
  const managers = async (
    holds: (managers: readonly ManagerView[]) => boolean,
  ): Promise<boolean> => {
    const response = await client.managers.getMembership().catch((error: Error) => error);
    seen =
      response instanceof Error
        ? response.message
        : response.managers
            .map(({ name, role, serverId, silentMs }) => `${name}/${serverId} ${role} ${silentMs}`)
            .join(', ');
    return !(response instanceof Error) && holds(response.managers);
  };

  const until = (what: string, holds: () => Promise<boolean> | boolean): Promise<unknown> =>
    waitFor(what, holds, () => `${seen}${cluster.lastLines()}`, WAIT_MS);
  const votes = ({ role, silentMs }: ManagerView): boolean =>
    (role === 'follower' || role === 'leader') && silentMs === 0;
  const untilThreeVoters = (what: string): Promise<unknown> =>
    until(`three voters ${what}`, () => managers((all) => all.length === 3 && all.every(votes)));
  const moreAcknowledged = (what: string, count: number): Promise<unknown> => {
    const enough = acknowledged.size + count;
    return until(`${count} more submits ${what}`, () => {
      if (writeError !== null) throw writeError;
      return acknowledged.size >= enough;
    });
  };

  try {
    await untilThreeVoters('at the start');
    for (let round = 0; round < rounds; round += 1) {
      const place = (round % 3) + 1;
      const name = `m${place}`;
      const moment = MOMENTS[
        Math.floor(fraction(random) * MOMENTS.length)
      ] as (typeof MOMENTS)[number];
      const what = `in round ${round + 1}, when the new disk of ${name} ${moment}`;

      let lost = 0;
      await until('the server that is lost', () =>
        managers((all) => {
          lost = all.find((manager) => manager.name === name)?.serverId ?? 0;
          return lost > 0;
        }),
      );

      const child = cluster.managers.get(place);
      if (child !== undefined) await cluster.kill(child);
      rmSync(join(directory, `manager-${place}`), { recursive: true, force: true });
      cluster.startManager(place);

      const isNew = (manager: ManagerView): boolean =>
        manager.name === name && manager.serverId !== lost;
      if (moment === 'is admitted')
        await until(`${name} to be admitted`, () => managers((all) => all.some(isNew)));
      if (moment === 'votes')
        await until(`${name} to vote`, () =>
          managers((all) => all.some((manager) => isNew(manager) && votes(manager))),
        );
      await moreAcknowledged(what, Math.floor(fraction(random) * MORE_SUBMITS));

      const leader = await cluster.leader();
      const leading = cluster.managers.get(leader);
      if (leader !== place && leading !== undefined) {
        await cluster.kill(leading);
        leaderKills += 1;
        // Two voters are up, and one of them is the new disk.
        if (moment === 'votes')
          await moreAcknowledged(`${what} and the leader is dead`, WRITERS + 1);
        cluster.startManager(leader);
      }

      await untilThreeVoters(what);
      await moreAcknowledged(what, WRITERS + 1);
      tell(
        `round ${round + 1} of ${rounds}: the disk of ${name} was replaced; ${acknowledged.size} submits acknowledged, ${leaderKills} leaders killed, the last when it ${moment}`,
      );
    }

    isOver = true;
    await writing;
    if (writeError !== null) throw writeError;

    const missing: string[] = [];
    for (const address of cluster.addresses) {
      const managerClient = new QuorateClient({
        managers: [address],
        ...cluster.credentials,
        requestTimeout: WAIT_MS,
      });
      const held = new Set<string>();
      let cursor: string | null = null;
      do {
        const page: Awaited<ReturnType<QuorateClient['getTaskPage']>> =
          await managerClient.getTaskPage({
            limit: 1000,
            ...(cursor === null ? {} : { cursor }),
          });
        for (const { id } of page.tasks) held.add(id);
        cursor = page.cursor;
      } while (cursor !== null);
      for (const id of acknowledged) if (!held.has(id)) missing.push(`${id} at ${address}`);
      await managerClient.close();
    }

    cluster.assertNobodyDied();
    return { acknowledged: acknowledged.size, leaderKills, missing };
  } finally {
    isOver = true;
    await writing;
    await client.close();
    await cluster.close();
    rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  }
}

if (process.argv[1] === import.meta.filename) {
  const rounds = Number(process.argv[2] ?? '20');
  const seed = Number(process.argv[3] ?? Math.floor(systemClock.wallMs() % 1_000_000));
  console.log(`${rounds} disks are replaced, seed ${seed}`);

  const { acknowledged, leaderKills, missing } = await replaceDisks(rounds, seed, (line) =>
    console.log(line),
  );
  console.log(
    `${acknowledged} submits were acknowledged, ${leaderKills} leaders killed, ${missing.length} acknowledged tasks are missing${missing.length === 0 ? '' : `: ${missing.slice(0, 5).join(', ')}`}`,
  );
  process.exitCode = missing.length === 0 && acknowledged > 0 ? 0 : 1;
}
