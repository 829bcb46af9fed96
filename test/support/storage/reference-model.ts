/** A reference model of the storage, and random batches to apply to both. */

import type { Entry } from '../../../raft/entry.ts';
import type { Random } from '../../../src/shared/random.ts';
import type { Storage, StorageBatch } from '../../../storage/storage.ts';
import { batch, entry, hard, meta, put, readAll, show, state, writeRequest } from './builders.ts';

/** The contents of a storage as plain data, for comparison before and after crashes. */
export interface Picture {
  readonly term: number;
  readonly vote: number;
  readonly commit: number;
  readonly base: number;
  readonly applied: number;
  readonly log: readonly string[];
  readonly state: Readonly<Record<string, string>>;
}

export async function picture(storage: Storage): Promise<Picture> {
  const { hardState, base, applied } = storage.recovered;
  return {
    ...hardState,
    base: base.index,
    applied: applied.index,
    log: show(await readAll(storage, base.index + 1)),
    state: await state(storage),
  };
}

/** A naive reference storage, made of arrays and objects. */
export class Model {
  term = 0;
  vote = 0;
  /** The number of batches applied. Each batch also stores it. */
  writes = 0;
  base = 0;
  baseTerm = 0;
  applied = 0;
  log: Entry[] = [];
  state: Record<string, string> = {};

  clone(): Model {
    return Object.assign(new Model(), { ...this, log: [...this.log], state: { ...this.state } });
  }

  picture(): Picture {
    return {
      term: this.term,
      vote: this.vote,
      commit: 0,
      base: this.base,
      applied: this.applied,
      log: show(this.log),
      state: { ...this.state },
    };
  }

  get last(): number {
    return this.base + this.log.length;
  }

  termAt(index: number): number {
    return index === this.base ? this.baseTerm : (this.log[index - this.base - 1] as Entry).term;
  }
}

/** Builds a model from the current contents of a storage. */
export async function modelOf(storage: Storage): Promise<Model> {
  const { hardState, base, applied } = storage.recovered;
  const content = await state(storage);
  return Object.assign(new Model(), {
    term: hardState.term,
    vote: hardState.vote,
    writes: Number(content['writes'] ?? 0),
    base: base.index,
    baseTerm: base.term,
    applied: applied.index,
    log: await readAll(storage, base.index + 1),
    state: content,
  });
}

/**
 * How often a payload repeats a ten-digit number. The largest spans four blocks of LevelDB's log.
 */
const PAYLOAD_REPEATS = [1, 1, 1, 1, 200, 1600, 13_000];

/**
 * Returns a random batch, and the model after it. With `hasPayloads`, entries and records have up
 * to 128 KiB.
 */
export function draw(
  before: Model,
  random: Random,
  hasPayloads = false,
): { readonly batch: StorageBatch; readonly after: Model } {
  const after = before.clone();
  const drawText = (repeats: number): string =>
    `${random.uint32()}`.repeat(
      hasPayloads ? (PAYLOAD_REPEATS[random.uint32() % PAYLOAD_REPEATS.length] as number) : repeats,
    );

  const writes = [];
  for (let count = random.uint32() % 3; count >= 0; count -= 1) {
    if (random.uint32() % 4 === 0) {
      after.term += 1;
      after.vote = 0;
    }
    if (after.vote === 0 && random.uint32() % 3 === 0) after.vote = 1 + (random.uint32() % 3);

    const firstUnapplied = after.applied + 1;
    const truncateFrom =
      random.uint32() % 3 === 0 && after.last > after.applied
        ? firstUnapplied + (random.uint32() % (after.last - after.applied))
        : null;
    if (truncateFrom !== null) after.log = after.log.slice(0, truncateFrom - after.base - 1);

    const entries = Array.from({ length: random.uint32() % 5 }, (_, i) =>
      entry(after.last + 1 + i, Math.max(after.term, 1), drawText(1 + (random.uint32() % 30))),
    );
    after.log.push(...entries);
    writes.push(
      writeRequest({
        hardState: hard(after.term, after.vote, 0),
        ...(truncateFrom === null ? {} : { truncateFrom }),
        entries,
      }),
    );
  }

  const changes = [];
  const applied =
    after.applied +
    (after.last > after.applied ? random.uint32() % (after.last - after.applied + 1) : 0);
  if (applied > after.applied) {
    for (let count = random.uint32() % 6; count > 0; count -= 1) {
      const key = `k/${random.uint32() % 20}`;
      if (random.uint32() % 4 === 0) {
        delete after.state[key];
        changes.push({ key, value: null });
      } else {
        after.state[key] = drawText(1);
        changes.push(put(key, after.state[key]));
      }
    }
    after.applied = applied;
  }

  after.writes += 1;
  after.state['writes'] = String(after.writes);
  changes.push(put('writes', after.state['writes']));

  const appliedTerm = after.termAt(applied);
  let compact = null;
  if (random.uint32() % 5 === 0 && after.applied > after.base) {
    compact = meta(after.applied, appliedTerm);
    after.log = after.log.slice(after.applied - after.base);
    after.base = after.applied;
    after.baseTerm = appliedTerm;
  }

  return {
    after,
    batch: batch({
      writes,
      state: changes,
      applied: meta(applied, appliedTerm),
      ...(compact === null ? {} : { compact }),
    }),
  };
}
