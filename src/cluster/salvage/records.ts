import {
  decodeRecord,
  encodeRecord,
  type KeyRange,
  type RecordChange,
  rangeOf,
} from '../codec/records.ts';

/** A stored state whose values are read on demand, because it may not fit into memory. */
export class Records {
  /** For each key, a function that returns the record's bytes. */
  readonly readers: Map<string, () => Uint8Array>;

  constructor(readers = new Map<string, () => Uint8Array>()) {
    this.readers = readers;
  }

  readonly get = (key: string): Uint8Array | undefined => this.readers.get(key)?.();

  /** A null value deletes the record. */
  set(key: string, value: Uint8Array | null): void {
    if (value === null) this.readers.delete(key);
    else this.readers.set(key, () => value);
  }

  write(changes: Iterable<RecordChange>): void {
    for (const { key, value } of changes) this.set(key, value);
  }

  keys({ gte, lt }: KeyRange): string[] {
    return [...this.readers.keys()].filter((key) => key >= gte && key < lt).sort();
  }

  *scan(range: KeyRange): Generator<[string, Uint8Array]> {
    for (const key of this.keys(range)) yield [key, this.get(key) as Uint8Array];
  }

  getEntity<Entity>(key: string): Entity | undefined {
    const value = this.get(key);
    return value && decodeRecord<Entity>(value, key);
  }

  setEntity<Entity>(key: string, entity: Entity): void {
    this.set(key, encodeRecord(entity));
  }

  /** The entities of a collection (state/entities.ts), with their keys. */
  entities<Entity>(prefix: string): [string, Entity][] {
    return this.keys(rangeOf(prefix)).map((key) => [key, this.getEntity(key) as Entity]);
  }
}
