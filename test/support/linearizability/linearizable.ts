/**
 * Searches for a sequential order of the operations that explains every response and respects real
 * time. Uses the algorithm of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993) with
 * Lowe's memoization ("Testing for linearizability", 2017).
 */
export interface Call<Input, Output> {
  readonly input: Input;
  /**
   * Null if the outcome is unknown: the call may take effect at any time after `start`, or never.
   */
  readonly output: Output | null;
  readonly start: number;
  readonly end: number;
}

export interface Model<State, Input, Output> {
  readonly initial: State;
  /**
   * Returns the next state, or undefined if this state cannot produce `output`. A null `output`
   * matches anything.
   */
  step(state: State, input: Input, output: Output | null): State | undefined;
  /** Equal for equal states. */
  key(state: State): string;
}

export interface Verdict<Input, Output> {
  readonly linearizable: boolean;
  /** The number of search states visited. */
  readonly looked: number;
  /** The longest valid order found, for diagnosing a failure. */
  readonly longest: readonly Call<Input, Output>[];
  /** The call that had to follow `longest` in real time, but could not. */
  readonly stuckAt: Call<Input, Output> | null;
}

/** The call or the return of an operation, in a list that is sorted by time. */
interface Node {
  /** The index of the operation in `calls`. */
  readonly at: number;
  readonly call: boolean;
  readonly time: number;
  previous: Node | null;
  next: Node | null;
  /** For a call, its matching return. */
  match: Node | null;
}

export function check<State, Input, Output>(
  calls: readonly Call<Input, Output>[],
  model: Model<State, Input, Output>,
): Verdict<Input, Output> {
  const head = linkInTimeOrder(calls);
  // One bit for each call that is already in `order`.
  const done = new Uint32Array((calls.length + 31) >> 5);
  const seen = new Set<string>();
  const order: { readonly node: Node; readonly before: State }[] = [];
  let knownLeft = 0;
  for (const call of calls) if (call.output !== null) knownLeft += 1;
  let state = model.initial;
  let looked = 0;
  let longest: readonly Call<Input, Output>[] = [];
  let stuckAt: Call<Input, Output> | null = null;
  let node = head.next;
  const getCall = (event: Node): Call<Input, Output> => calls[event.at] as Call<Input, Output>;

  while (knownLeft > 0) {
    if (node?.call === true) {
      const { input, output } = getCall(node);
      const after = model.step(state, input, output);
      looked += 1;
      if (after !== undefined) {
        flip(done, node.at);
        const key = `${done.join()} ${model.key(after)}`;
        if (seen.has(key)) {
          flip(done, node.at);
        } else {
          seen.add(key);
          order.push({ node, before: state });
          state = after;
          lift(node);
          if (output !== null) knownLeft -= 1;
          node = head.next;
          continue;
        }
      }
      node = node.next;
      continue;
    }

    // Reached the return of a call that is not linearized yet, so backtrack.
    if (order.length >= longest.length && node !== null) {
      longest = order.map((step) => getCall(step.node));
      stuckAt = getCall(node);
    }

    const last = order.pop();
    if (last === undefined) return { linearizable: false, looked, longest, stuckAt };
    state = last.before;
    flip(done, last.node.at);
    if (getCall(last.node).output !== null) knownLeft += 1;
    unlift(last.node);
    node = last.node.next;
  }

  return {
    linearizable: true,
    looked,
    longest: order.map((step) => getCall(step.node)),
    stuckAt: null,
  };
}

/**
 * Links calls and returns in time order. At equal times calls come first, because the operations
 * may be concurrent. Unknown outcomes return last.
 */
function linkInTimeOrder<Input, Output>(calls: readonly Call<Input, Output>[]): Node {
  const nodes: Node[] = [];
  calls.forEach((call, at) => {
    const back: Node = {
      at,
      call: false,
      time: call.output === null ? Number.POSITIVE_INFINITY : call.end,
      previous: null,
      next: null,
      match: null,
    };
    nodes.push({ at, call: true, time: call.start, previous: null, next: null, match: back }, back);
  });

  nodes.sort((a, b) => {
    if (a.time === b.time) return Number(b.call) - Number(a.call);
    return a.time < b.time ? -1 : 1;
  });

  const head: Node = {
    at: -1,
    call: false,
    time: Number.NEGATIVE_INFINITY,
    previous: null,
    next: null,
    match: null,
  };
  let last = head;
  for (const node of nodes) {
    last.next = node;
    node.previous = last;
    last = node;
  }
  return head;
}

/** Unlinks a call and its return. They keep their own links, for `unlift`. */
function lift(node: Node): void {
  for (const event of [node, node.match as Node]) {
    (event.previous as Node).next = event.next;
    if (event.next !== null) event.next.previous = event.previous;
  }
}

/** Relinks them in reverse order, so that each finds its neighbours. */
function unlift(node: Node): void {
  for (const event of [node.match as Node, node]) {
    (event.previous as Node).next = event;
    if (event.next !== null) event.next.previous = event;
  }
}

function flip(bits: Uint32Array, at: number): void {
  bits[at >> 5] = (bits[at >> 5] as number) ^ (1 << (at & 31));
}
