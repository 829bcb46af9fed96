import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createHttpTransport } from '../../../src/client/index.js';
import type { TaskView } from '../../../src/protocol/schemas/tasks.js';
import type { LocalCluster } from '../local-cluster.js';
import type { Evidence, JournalLine, TaskRecord } from './verdict.js';
import { getDigest } from './work.js';

/** Gathers what the verdict needs from a cluster of real processes. */

const PAGE = 1000;

export const getRecord = (task: TaskView): TaskRecord => ({
  id: task.id,
  state: task.state,
  epoch: task.epoch,
  finishedAt: task.finishedAt,
  sha256: getDigest(task.result),
  attempts: task.attempts.map(({ epoch, nodeId, outcome }) => ({ epoch, nodeId, outcome })),
});

/** Whether every manager responds and all are at the same revision. */
export async function sameRevision(cluster: LocalCluster): Promise<boolean> {
  const views = await Promise.all(
    cluster.addresses.map((address) => cluster.client.cluster.getAt(address).catch(() => null)),
  );
  return views.every((view) => view !== null && view.revision === views[0]?.revision);
}

/**
 * Lists each manager's tasks from its own state. A follower gets only the read index from the
 * leader.
 */
export async function everyView(cluster: LocalCluster): Promise<Evidence['managers']> {
  const call = createHttpTransport(cluster.credentials);
  try {
    return await Promise.all(
      cluster.places.map(async ({ serverId, address }) => {
        const tasks: TaskRecord[] = [];
        let cursor: string | null = null;
        do {
          const query: { limit: number; cursor?: string } = {
            limit: PAGE,
            ...(cursor === null ? {} : { cursor }),
          };
          const page = await call.call(
            address,
            'listTasks',
            { params: {}, query, body: null },
            { timeoutMs: 30_000 },
          );
          if (page.kind !== 'ok')
            throw new Error(
              `manager ${serverId} could not list its tasks: ${page.kind === 'rejected' ? page.problem.detail : page.reason}`,
            );
          for (const task of page.response.tasks) tasks.push(getRecord(task));
          cursor = page.response.cursor;
        } while (cursor !== null);
        return {
          serverId,
          tasks,
          succeeded: (await cluster.client.cluster.getAt(address)).tasks.succeeded,
        };
      }),
    );
  } finally {
    await call.close();
  }
}

/** Reads every journal in the directory. Each worker process has one. */
export function readJournals(directory: string): JournalLine[] {
  return readdirSync(directory).flatMap((file) =>
    readFileSync(join(directory, file), 'utf8')
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => JSON.parse(line) as JournalLine),
  );
}
