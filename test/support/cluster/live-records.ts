/*
 * The records that a state would have on disk, computed from what it has in memory. The product
 * writes only what it has marked as dirty, so a comparison with these records reveals a forgotten
 * mark.
 */

import {
  ACCESS_KEY,
  EVENT_LOG_KEY,
  encodeRecord,
  FINISHED_RANGE,
  formatSeq,
  META_KEY,
  type RecordChange,
  UNFINISHED_RANGE,
} from '../../../src/cluster/codec/records.ts';
import { ENTITY_KINDS, type EntityKind, NODES } from '../../../src/cluster/state/entities.ts';
import { toGroupId, toGroupRecord } from '../../../src/cluster/state/queues/groups.ts';
import { toQueueRecord } from '../../../src/cluster/state/queues/table.ts';
import type { ClusterState, DirtySet } from '../../../src/cluster/state/state.ts';
import { toEarlyEnd } from '../../../src/cluster/state/workflows/graph-node.ts';
import { revision } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';

type Lister = (state: ClusterState, kind: EntityKind) => RecordChange[];

/** For a kind that encodes more than plain JSON. It takes its records from a marked copy of the state. */
const takeMarked =
  (getMarks: (state: ClusterState) => Partial<DirtySet>): Lister =>
  (state, kind) =>
    kind.takeDirty({ ...state, dirty: { ...state.dirty, ...getMarks(state) } });

/** For a kind with one JSON record for each entity. An entity that is null has no record. */
const encodeEach =
  (listEntities: (state: ClusterState) => Iterable<[string | number, unknown]>): Lister =>
  (state, { range }) =>
    Array.from(listEntities(state), ([id, entity]) => ({
      key: range.gte + (typeof id === 'number' ? formatSeq(id) : id),
      value: entity === null ? null : encodeRecord(entity),
    }));

function* listGroups({ queues }: ClusterState): Generator<[string, unknown]> {
  for (const [queue, { groups }] of queues.byName) {
    for (const group of groups.values()) yield [toGroupId(queue, group.name), toGroupRecord(group)];
  }
}

const ONLY_ON_DISK: Lister = () => [];

/** One row for each row of ENTITY_KINDS, by the first key of its range. */
const LISTERS: Record<string, Lister> = {
  [ACCESS_KEY]: takeMarked(() => ({ access: true })),
  [META_KEY]: takeMarked(() => ({ takenRevision: revision(-1) })),
  [NODES.range.gte]: takeMarked(({ nodes }) => ({ nodes: new Map(nodes) })),
  nm: takeMarked(() => ({ mute: true })),
  p: takeMarked(() => ({ paused: true })),
  [UNFINISHED_RANGE.gte]: ({ tasks }) => tasks.records(),
  [FINISHED_RANGE.gte]: ONLY_ON_DISK,
  [EVENT_LOG_KEY]: ONLY_ON_DISK,
  'c/': encodeEach(({ calls }) => Array.from(calls.byKey.values(), (call) => [call.seq, call])),
  'g/': encodeEach(({ graph }) => Array.from(graph.workflows, ([id, { record }]) => [id, record])),
  'ge/': encodeEach(({ graph }) =>
    Array.from(graph.earlyEnds, ([id, node]) => [id, toEarlyEnd(node, node.edges)]),
  ),
  'nc/': encodeEach(({ notifications }) => notifications.channels),
  'o/': encodeEach(({ access }) => access.nodeOwners),
  'q/': (state, kind) => {
    const all = [...state.queues.byName.values()];
    const dirty = new Map(all.map((queue) => [queue.name, toQueueRecord(queue)]));
    return kind.takeDirty({ ...state, queues: { ...state.queues, dirty } });
  },
  'qg/': encodeEach(listGroups),
  'qh/': encodeEach(({ queues }) => Array.from(queues.halts, ([id, { halt }]) => [id, halt])),
  's/': encodeEach(({ schedules }) =>
    Array.from(schedules.values(), (schedule) => [schedule.id, schedule]),
  ),
  'ta/': encodeEach(({ archives }) =>
    Array.from(archives.values(), (archive) => [archive.id, archive]),
  ),
  'tl/': encodeEach(({ attemptLogs }) => attemptLogs.records()),
  'u/': encodeEach(({ uniqueKeys }) =>
    uniqueKeys.retained.map(({ heapIndex: _, ...stored }) => [stored.queuedSeq, stored]),
  ),
  'uh/': encodeEach(({ uniqueKeys }) => uniqueKeys.histories),
  'v/': encodeEach(({ services }) => services.byId),
  'vd/': encodeEach(({ deployments }) => deployments.byApplication),
  'vi/': encodeEach(({ services }) => services.instances),
  'vs/': encodeEach(({ secrets }) => secrets.byId),
  'vu/': encodeEach(({ volumes }) => volumes.backups),
  'vv/': encodeEach(({ volumes }) => volumes.byKey),
  'w/': encodeEach(({ histories }) => histories.waits()),
  'wd/': encodeEach(({ histories }) => histories.dropped.items.map((rest) => [rest.id, rest])),
};

/** The records of all entities of one kind that are in memory. Equal states give equal records. */
export function listRecords(state: ClusterState, kind: EntityKind): RecordChange[] {
  const list = must(LISTERS[kind.range.gte], 'each kind of entity has a row in LISTERS');
  return list(state, kind).filter(({ value }) => value !== null);
}

/** All records in memory, sorted by key, for comparing states. */
export const liveRecords = (state: ClusterState): RecordChange[] =>
  ENTITY_KINDS.flatMap((kind) => listRecords(state, kind)).sort((a, b) => (a.key < b.key ? -1 : 1));
