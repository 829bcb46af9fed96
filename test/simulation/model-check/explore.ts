import { Violation } from './ledger.ts';
import { Frontier, Rows, Seen } from './tables.ts';
import type { Action, Model, World } from './world.ts';

/**
 * Breadth-first search over worlds. Each world is visited once, identified by its hash. Parents are
 * kept to report the shortest path to a violation.
 */

export interface Found {
  readonly rule: string;
  readonly text: string;
  /**
   * The worlds from the first on, and the action that led from each to the next; the last action
   * breaks the rule.
   */
  readonly path: readonly { readonly world: World; readonly action: Action }[];
}

export interface Result {
  readonly states: number;
  readonly steps: number;
  /** All worlds up to this many actions deep were explored. */
  readonly depth: number;
  /** Worlds reached but not explored. 0 means that the family is exhausted. */
  readonly left: number;
  readonly cpuMs: number;
  readonly maxInFlight: number;
  /** The largest number of worlds at one depth. */
  readonly widest: number;
  readonly found: Found | null;
}

export interface Progress {
  readonly states: number;
  readonly depth: number;
  /** The number of worlds explored at this depth, and their total. */
  readonly at: number;
  readonly layer: number;
  readonly next: number;
}

/** The number of worlds explored between two progress reports. */
const PROGRESS_EVERY = 1 << 14;

/**
 * Stops when all worlds are explored, `maxStates` worlds are reached, or `onProgress` returns
 * false.
 */
export function explore(
  model: Model,
  first: Int32Array,
  maxStates: number,
  onProgress: (progress: Progress) => boolean = () => true,
): Result {
  const started = process.cpuUsage();
  const seen = new Seen();
  model.open(first, 0, first.length);
  seen.add(model.a, model.b);

  // The parent of each world, and the ordinal of the action that led to it.
  const parents = new Rows(4);
  const ordinals = new Rows(1);
  parents.push(0);
  ordinals.push(0);

  const free: Int32Array[] = [];
  let layer = new Frontier(free);
  layer.push(first, first.length);
  let layerFrom = 0;
  let depth = 0;
  let steps = 0;
  let maxInFlight = 0;
  let widest = 1;
  let left = 0;
  let found: Found | null = null;

  walk: while (layer.count > 0) {
    const next = new Frontier(free);
    const nextFrom = parents.length;
    for (let at = 0; at < layer.count; at += 1) {
      const proceed =
        (at & (PROGRESS_EVERY - 1)) !== 0 ||
        onProgress({ states: parents.length, depth, at, layer: layer.count, next: next.count });
      if (parents.length >= maxStates || !proceed) {
        left = layer.count - at + next.count;
        break walk;
      }

      const { chunk, at: from } = layer.next();
      model.open(chunk, from, chunk[from - 1] as number);
      const actionCount = model.count();
      if (actionCount > 256) throw new Error('model: too many actions to record in a trace');

      for (let ordinal = 0; ordinal < actionCount; ordinal += 1) {
        steps += 1;
        try {
          if (!model.take(ordinal)) continue;
        } catch (error) {
          if (!(error instanceof Violation)) throw error;
          found = {
            rule: error.rule,
            text: error.message,
            path: pathTo(model, first, parents, ordinals, layerFrom + at, ordinal),
          };
          break walk;
        }

        if (!seen.add(model.a, model.b)) continue;
        parents.push(layerFrom + at);
        ordinals.push(ordinal);
        next.push(model.next, model.nextLength);
        if (model.nextLength > maxInFlight) maxInFlight = model.nextLength;
      }
    }

    layer.release();
    layer = next;
    layerFrom = nextFrom;
    if (next.count > widest) widest = next.count;
    if (next.count > 0) depth += 1;
  }

  const used = process.cpuUsage(started);
  const cpuMs = (used.user + used.system) / 1000;
  return {
    states: parents.length,
    steps,
    depth,
    left,
    cpuMs,
    maxInFlight: Math.max(0, maxInFlight - model.bare),
    widest,
    found,
  };
}

/** The path to world `to`, plus one more step. */
function pathTo(
  model: Model,
  first: Int32Array,
  parents: Rows,
  ordinals: Rows,
  to: number,
  last: number,
): { world: World; action: Action }[] {
  const way: number[] = [last];
  for (let at = to; at > 0; at = parents.at(at)) way.push(ordinals.at(at));

  const path: { world: World; action: Action }[] = [];
  let row = first;
  way.reverse().forEach((ordinal, at) => {
    model.open(row, 0, row.length);
    model.count();
    path.push({ world: model.look(row), action: model.action(ordinal) });
    if (at === way.length - 1) return;
    model.take(ordinal);
    row = model.next.slice(0, model.nextLength);
  });
  return path;
}
