import { decodeRecord, encodeRecord, type KeyRange, rangeOf, type RecordChange, formatSeq } from '../codec/records.js';
import type { ClusterState } from './state.js';

/** How one kind of entity is written, restored and compared: a row of entities.ts. */
export interface EntityKind {
  /** Its keys, which a restart reads. */
  readonly range: KeyRange;
  /** The records that changed since the last call. */
  takeDirty(state: ClusterState): RecordChange[];
  /** The records of all entities in memory. Equal states give equal records. */
  records(state: ClusterState): RecordChange[];
  loader(state: ClusterState): Loader;
  /**
   * The entities of a record for the digest, as JSON values that include what identifies them. Needed
   * if its bytes may differ between replicas, because it is packed or spells out defaults. The
   * result for a released cluster version must never change.
   */
  readonly logical?: (value: Uint8Array, key: string, clusterVersion: number) => unknown[];
}

export interface Loader {
  /** Called for each record of the range, in order of key. Throws CodecError. */
  add(value: Uint8Array, key: string): void;
  /** Called after the records of all kinds were added. */
  finish?(): void;
}

export const onlyKey = (key: string): KeyRange => ({ gte: key, lt: `${key}/` });

interface Singleton<Stored> {
  readonly key: string;
  /** The flag in `state.dirty` that asks for a write. */
  readonly flag: 'access' | 'paused';
  /** What is stored as JSON. null deletes the record. */
  toStored(state: ClusterState): Stored | null;
  load(state: ClusterState, stored: Stored): void;
}

/** A kind with one record. */
export function singleton<Stored>({ key, flag, toStored, load }: Singleton<Stored>): EntityKind {
  const toRecord = (state: ClusterState): RecordChange => {
    const stored = toStored(state);
    return { key, value: stored === null ? null : encodeRecord(stored) };
  };
  return {
    range: onlyKey(key),
    takeDirty(state) {
      if (!state.dirty[flag]) return [];
      state.dirty[flag] = false;
      return [toRecord(state)];
    },
    records: (state) => [toRecord(state)].filter(({ value }) => value !== null),
    loader: (state) => ({ add: (value) => load(state, decodeRecord(value, key)) }),
  };
}

interface Collection<Id, Entity> {
  /** The keys are PREFIX/ID. */
  readonly prefix: string;
  /** The entities to write or, with null, to delete. */
  dirty(state: ClusterState): Map<Id, Entity | null>;
  entries(state: ClusterState): Iterable<[Id, Entity]>;
  /** What is stored as JSON, if the entity in memory has more fields. */
  toStored?(entity: Entity): Entity;
  load(state: ClusterState, stored: Entity): void;
  /** As in EntityKind, for one entity. */
  logical?(stored: Entity, clusterVersion: number): unknown[];
}

/** A kind with one record for each entity. A number as id is written so that the keys sort by it. */
export function collection<Entity, Id extends string | number = string>(
  kind: Collection<Id, Entity>,
): EntityKind & { decode(value: Uint8Array): Entity } {
  const { prefix, toStored = (entity) => entity, logical } = kind;
  const decode = (value: Uint8Array): Entity => decodeRecord(value, `${prefix}/`);
  const toRecord = ([id, entity]: [Id, Entity | null]): RecordChange => ({
    key: `${prefix}/${typeof id === 'number' ? formatSeq(id) : id}`,
    value: entity === null ? null : encodeRecord(toStored(entity)),
  });
  return {
    range: rangeOf(prefix),
    decode,
    takeDirty(state) {
      const records = Array.from(kind.dirty(state), toRecord);
      kind.dirty(state).clear();
      return records;
    },
    records: (state) => Array.from(kind.entries(state), toRecord),
    loader: (state) => ({
      add: (value) => kind.load(state, decode(value)),
      finish: () => kind.dirty(state).clear(),
    }),
    ...(logical && {
      logical: (value, key, clusterVersion) => [[key, ...logical(decode(value), clusterVersion)]],
    }),
  };
}
