import { Heap } from '../../cluster/state/util/heap.ts';

interface Outcome {
  readonly index: number;
  readonly deliver: () => void;
}

/**
 * Decides the order in which a handler gets its answers, one at a time (replay-pace.ts). The order
 * depends only on the history and on the handler's own calls, so it is the same in every run.
 * Answers that have no entry in the history come first, in the order of their calls, however long
 * they take.
 */
export class Turns {
  readonly #reserved: { deliver: (() => void) | null }[] = [];
  readonly #outcomes = new Heap<Outcome>((a, b) => a.index < b.index);

  get isEmpty(): boolean {
    return this.#reserved.length === 0 && this.#outcomes.first === undefined;
  }

  /** The index of the next answer, -1 if it has no entry, or Infinity if there is none. */
  get nextIndex(): number {
    if (this.#reserved.length > 0) return -1;
    return this.#outcomes.first?.index ?? Number.POSITIVE_INFINITY;
  }

  /** Whether an answer comes before the entry with this index. */
  hasAnswerBefore(index: number): boolean {
    return this.nextIndex < index;
  }

  /** Adds the answer that is stored at `index` of the history. */
  add(index: number, deliver: () => void): void {
    this.#outcomes.push({ index, deliver });
  }

  /** Reserves a turn for an answer without an entry. The returned function supplies it. */
  reserve(): (deliver: () => void) => void {
    const turn = { deliver: null as (() => void) | null };
    this.#reserved.push(turn);
    return (deliver) => {
      turn.deliver = deliver;
    };
  }

  /** Delivers the next answer. Returns false if there is none, or if it is not supplied yet. */
  deliverNext(): boolean {
    const isNextUnsupplied = this.#reserved[0]?.deliver === null;
    if (isNextUnsupplied) return false;

    const next = this.#reserved.shift() ?? this.#outcomes.remove();
    next?.deliver?.();
    return next !== undefined;
  }
}
