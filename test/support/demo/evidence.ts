import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createHttpTransport, type Transport } from '../../../src/client/index.ts';
import type { ResponseOf } from '../../../src/protocol/http.ts';
import { RETRYABLE_CODES } from '../../../src/protocol/repeats.ts';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import type { RequestResult } from '../../../src/protocol/transport.ts';
import { type Clock, sleep, systemClock } from '../../../src/shared/clock.ts';
import type { LocalCluster } from '../local-cluster.ts';
import type { Evidence, JournalLine, TaskRecord } from './verdict.ts';
import { getDigest } from './work.ts';

/** Gathers what the verdict needs from a cluster of real processes. */

const PAGE = 1000;
const REQUEST_OPTIONS = { timeoutMs: 30_000 };
const RETRY_PAUSE_MS = 250;
/** For how long one request is repeated. */
export const READ_DEADLINE_MS = 120_000;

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
  const transport = createHttpTransport(cluster.credentials);
  try {
    return await Promise.all(cluster.places.map((place) => readManager(transport, place)));
  } finally {
    await transport.close();
  }
}

/**
 * Reads the tasks of one manager. On a busy machine, a manager can lose its leader for a moment. A
 * client would then turn to another manager, but the evidence has to come from this manager.
 */
export async function readManager(
  transport: Transport,
  { serverId, address }: { readonly serverId: number; readonly address: string },
  clock: Clock = systemClock,
): Promise<Evidence['managers'][number]> {
  async function retry<Name extends 'listTasks' | 'getCluster'>(
    send: () => Promise<RequestResult<Name>>,
  ): Promise<ResponseOf<Name>> {
    const deadline = clock.nowMs() + READ_DEADLINE_MS;
    for (;;) {
      const result = await send();
      if (result.kind === 'ok') return result.response;

      const isRetryable = result.kind !== 'rejected' || RETRYABLE_CODES.has(result.problem.code);
      if (!isRetryable || clock.nowMs() >= deadline) {
        const reason = result.kind === 'rejected' ? result.problem.detail : result.reason;
        throw new Error(`manager ${serverId} could not list its tasks: ${reason}`);
      }
      await sleep(clock, RETRY_PAUSE_MS);
    }
  }

  const tasks: TaskRecord[] = [];
  let query: { limit: number; cursor?: string } = { limit: PAGE };
  for (;;) {
    const page = await retry<'listTasks'>(() =>
      transport.call(address, 'listTasks', { params: {}, query, body: null }, REQUEST_OPTIONS),
    );
    tasks.push(...page.tasks.map(getRecord));
    if (page.cursor === null) break;
    query = { limit: PAGE, cursor: page.cursor };
  }

  const view = await retry<'getCluster'>(() =>
    transport.call(address, 'getCluster', { params: {}, query: {}, body: null }, REQUEST_OPTIONS),
  );
  return { serverId, tasks, succeeded: view.tasks.succeeded };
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
