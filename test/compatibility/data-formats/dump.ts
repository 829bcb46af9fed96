import { plus } from '../../../raft/ids.ts';
import { UNKNOWN_CLUSTER } from '../../../raft/membership.ts';
import { applyBatch } from '../../../src/cluster/commands/apply.ts';
import { decodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import { readSegments } from '../../../src/cluster/queries/steps/stream.ts';
import { findTask, nodeView, taskView } from '../../../src/cluster/queries/views.ts';
import { ENTITY_KINDS, readLogical } from '../../../src/cluster/state/entities.ts';
import { toQueueRecord } from '../../../src/cluster/state/queues/table.ts';
import { type ClusterState, createState } from '../../../src/cluster/state/state.ts';
import { countRows, readEntry, readRow, TABLES } from '../../../src/cluster/state/steps/records.ts';
import { findRemains, type RecordLookup } from '../../../src/cluster/state/tasks/finished.ts';
import { readTexts } from '../../../src/cluster/state/tasks/inputs-on-disk.ts';
import { readPayload } from '../../../src/cluster/state/tasks/payloads.ts';
import { parseAddressBook } from '../../../src/manager/membership/address-book.ts';
import { restoreState } from '../../../src/manager/replica/load-state.ts';
import { revision, type TaskId, taskId } from '../../../src/model/ids.ts';
import { isTaskEvent } from '../../../src/model/tasks/kind.ts';
import { NO_REMOVALS } from '../../../src/model/tasks/removals.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import { readIdentity } from '../../../storage/read-identity.ts';
import { listRecords } from '../../support/cluster/live-records.ts';
import { changesIn } from '../../support/cluster/replicas.ts';
import { checkInvariants } from '../../support/invariants/state.ts';

/** The entities in memory as the managers compare them, by the first key of their kind. */
function listEntities(state: ClusterState): Record<string, string[]> {
  return Object.fromEntries(
    ENTITY_KINDS.map((kind) => [
      kind.range.gte,
      listRecords(state, kind)
        .flatMap(({ key, value }) => (value && readLogical(key, value, state.version.number)) ?? [])
        .sort(),
    ]),
  );
}

/** The entries, rows and stream of each task that has a history. These are kept only on disk. */
function listHistories(state: ClusterState, lookup: RecordLookup, ids: Iterable<TaskId>): object {
  const reader = { state, lookup };
  const histories: Record<string, object> = {};

  for (const id of ids) {
    const header = findTask(state, id, lookup)?.status.history;
    if (!header) continue;

    const entries = Array.from({ length: header.length }, (_, at) => readEntry(reader, header, at));
    const start = { part: 0, position: 0 };
    const { segments } = readSegments(reader, header, start, Number.POSITIVE_INFINITY);
    const tables = TABLES.map((table) => {
      const length = countRows(header, table);
      return [table, Array.from({ length }, (_, at) => readRow(reader, header, table, at))];
    });
    histories[id] = { header, entries, segments, rows: Object.fromEntries(tables) };
  }
  return histories;
}

/** The contents of a data directory as JSON: the stored state plus the later log entries. */
export async function dumpDirectory(directory: string): Promise<unknown> {
  const identity = await readIdentity(directory);
  if (identity === null) throw new Error(`${directory} belongs to no cluster`);

  const { clusterId, serverId } = identity;
  const storage = await openLevelStorage({
    directory,
    clusterId,
    serverId,
    bootstrap: UNKNOWN_CLUSTER,
    maxTailBytes: 1 << 20,
    randomIncarnation: () => 'none',
  });

  try {
    const state = await restoreState(storage, createState());
    const finished = (key: string): Uint8Array | undefined => storage.getState(key);
    const { applied, lastIndex, configurations, damage } = storage.recovered;

    const replayed = new Set<string>();
    for (const entry of await storage.readEntries(
      plus(applied.index, 1),
      plus(lastIndex, 1),
      Number.MAX_SAFE_INTEGER,
    )) {
      if (entry.kind !== 'command') continue;
      const batch = decodeBatch(entry.data);
      applyBatch(state, batch, revision(entry.index), finished);
      for (const { type } of batch.commands) replayed.add(type);
    }
    checkInvariants(state);

    const changes = changesIn(state.recorder.all, finished);
    const ids = new Set(changes.filter(isTaskEvent).map(({ id }) => taskId(id)));
    const { tokens, nodeOwners, cas, recoveryKey } = state.access;
    const {
      nowMs,
      clockSegments: stretches,
      epoch,
      session,
      queuedSeq,
      finishedSeq,
      counts,
    } = state;

    const dump = {
      damage,
      replayed: [...replayed].sort(),
      entities: listEntities(state),
      tasks: Object.fromEntries(
        [...ids].map((id) => {
          const task = findTask(state, id, finished);
          if (task === null) return [id, null];
          const view = taskView(readTexts(state, task), (input) =>
            readPayload(state, input, finished),
          );
          return [id, view];
        }),
      ),
      // No view shows the links, although they decide what dependent tasks will do.
      links: Object.fromEntries(
        [...ids].map((id) => [id, findTask(state, id, finished)?.own.links]),
      ),
      erased: [...ids].filter(
        (id) => findRemains({ state, lookup: finished }, id)?.status.isErased,
      ),
      histories: listHistories(state, finished, ids),
      nodes: Object.fromEntries([...state.nodes.values()].map((node) => [node.id, nodeView(node)])),
      schedules: Object.fromEntries(
        [...state.schedules.values()].map((schedule) => [schedule.id, schedule]),
      ),
      services: Object.fromEntries(state.services.byId),
      instances: Object.fromEntries(state.services.instances),
      kept: state.uniqueKeys.retained.map(({ key, expiresAt, taskId: of }) => ({
        key,
        expiresAt,
        taskId: of,
      })),
      queues: [...state.queues.byName.values()]
        .filter((queue) => toQueueRecord(queue) !== null)
        .map((queue) => ({
          ...toQueueRecord(queue),
          groups: Object.fromEntries([...queue.groups].map(([name, { bucket }]) => [name, bucket])),
        }))
        .sort((a, b) => String(a.name).localeCompare(String(b.name))),
      paused: [...state.paused],
      ...(state.removals !== NO_REMOVALS && { removals: state.removals }),
      access: {
        tokens: [...tokens.values()],
        nodeOwners: Object.fromEntries(nodeOwners),
        cas,
        recoveryKey,
      },
      numbers: {
        nowMs,
        stretches,
        epoch,
        session,
        queuedSeq,
        finishedSeq,
        finishedByQueue: Object.fromEntries(state.finished.byQueue),
        counts,
      },
      book: parseAddressBook(configurations.at(-1)?.configuration ?? applied.configuration),
      changes,
    };
    return JSON.parse(JSON.stringify(dump)) as unknown;
  } finally {
    await storage.close();
  }
}
