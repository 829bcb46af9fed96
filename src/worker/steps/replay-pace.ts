/*
 * Decides when a run (steps.ts) may advance, which mostly means giving the handler its next answer.
 * The handler must first have reacted to its last answer, however many promises and calls of
 * `process.nextTick` that takes. So the run normally advances once in each turn of the event loop.
 *
 * Suppose that a chat has 200 stored steps, and that another job on the same worker computes for
 * 5 ms in each turn. At the normal pace, every replay would take a second. A replay therefore
 * advances in *bursts*: it queues many immediates at once, and advances in each of them. Node.js
 * runs all promise callbacks and ticks between two immediates, so the handler sees no difference.
 *
 * The exception is a handler that waits for the event loop itself, outside its steps. A burst could
 * overtake such a handler, and change the winner of a race. Two rules prevent that:
 *
 * - As soon as the handler queues an immediate of its own, the run returns to the normal pace.
 * - Before the run skips a stored answer whose call has not been made, the handler gets all the
 *   turns that the bursts have saved. The handler may be reading a file on its way to that call.
 *
 * Without bursts, that chat needs nine times as long for a reply (`chats` in bench/streams.ts).
 */
import type { HistoryEntry } from '../../model/steps/history.ts';
import type { Clock } from '../../shared/clock.ts';

const MAX_BURST_LENGTH = 256;
/** The bursts of all runs share this time in each turn, so that replays cannot block the worker. */
const MAX_MS_PER_TURN = 10;

/** How long the bursts have taken in the current turn of a clock's event loop. */
const turns = new WeakMap<Clock, { spentMs: number }>();

function getCurrentTurn(clock: Clock): { spentMs: number } {
  let turn = turns.get(clock);
  if (turn === undefined) {
    turn = { spentMs: 0 };
    turns.set(clock, turn);
    clock.soon(() => turns.delete(clock));
  }
  return turn;
}

interface Burst {
  readonly turn: { spentMs: number };
  /** When the time of this turn will be used up. */
  readonly endsAt: number;
  /** Whether nobody has queued an immediate since the burst began. */
  readonly isUndisturbed: () => boolean;
  /** The advance that the run has asked for. If the burst leaves it here, the next turn makes it. */
  next: (() => void) | null;
  advances: number;
}

const isAnswer = ({ kind }: HistoryEntry): boolean =>
  kind === 'step' || kind === 'failure' || kind === 'end';

export class Pacer {
  readonly #clock: Clock;
  /** The indexes of the stored answers that are left for bursts, in descending order. */
  #answerIndexes: number[] = [];
  #burst: Burst | null = null;
  #maxBurstLength = MAX_BURST_LENGTH;
  #savedTurns = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Resolves when the handler may be called to replay these entries. That is within the first
   * burst, so that the pacer also notices the immediates of the handler's first lines.
   */
  async beginReplay(entries: readonly HistoryEntry[]): Promise<void> {
    if (this.#clock.soonWatched === undefined) return;

    for (let index = entries.length - 1; index >= 0; index--) {
      if (isAnswer(entries[index] as HistoryEntry)) this.#answerIndexes.push(index);
    }
    if (this.#answerIndexes.length > 0) await new Promise<void>((begin) => this.#plan(begin));
  }

  /**
   * Calls `advance` when the handler has reacted to its answers, which are those before the index
   * `seen`. Only one call may be scheduled at a time.
   */
  schedule(advance: () => void, seen: number): void {
    while ((this.#answerIndexes.at(-1) ?? seen) < seen) this.#answerIndexes.pop();

    this.#endBurstIfDisturbed();
    if (this.#burst === null) this.#plan(advance);
    else this.#burst.next = advance;
  }

  /** Returns true, and puts the next advance into a later turn, if bursts have saved any turns. */
  giveBackTurn(): boolean {
    if (this.#savedTurns === 0) return false;
    this.#savedTurns--;
    this.#endBurst();
    return true;
  }

  /** Plans an advance for the next turn. During a replay, that advance begins a burst. */
  #plan(advance: () => void): void {
    const clock = this.#clock;
    if (this.#answerIndexes.length === 0) {
      clock.soon(advance);
      return;
    }

    // After the last answer, one more advance starts the handler's new work.
    const length = Math.min(this.#answerIndexes.length + 1, this.#maxBurstLength);
    const continueBurst = (): void => this.#continueBurst();
    clock.soon(() => this.#beginBurst(advance));
    for (let count = 0; count < length; count++) clock.soon(continueBurst);
    clock.soon(() => this.#yieldToNextTurn());
  }

  #beginBurst(advance: () => void): void {
    const clock = this.#clock;
    const turn = getCurrentTurn(clock);
    const burst: Burst = {
      turn,
      endsAt: clock.nowMs() + MAX_MS_PER_TURN - turn.spentMs,
      // This call is ahead of the handler's immediates, just like an advance at the normal pace.
      isUndisturbed: clock.soonWatched?.(() => burst.next?.()) ?? (() => false),
      next: null,
      advances: 1,
    };

    this.#burst = burst;
    advance();
  }

  #continueBurst(): void {
    this.#endBurstIfDisturbed();
    const burst = this.#burst;
    if (burst === null) return;

    const advance = burst.next;
    if (advance === null || this.#clock.nowMs() >= burst.endsAt) {
      this.#yieldToNextTurn();
      return;
    }

    burst.next = null;
    burst.advances++;
    this.#savedTurns++;
    advance();
  }

  #yieldToNextTurn(): void {
    this.#endBurstIfDisturbed();
    const burst = this.#burst;
    this.#endBurst();
    if (burst === null || burst.next === null) return;

    this.#plan(burst.next);
    burst.next = null;
  }

  /** One immediate of the handler can lead to others that we do not see, so no burst follows. */
  #endBurstIfDisturbed(): void {
    if (this.#burst === null || this.#burst.isUndisturbed()) return;
    this.#answerIndexes = [];
    this.#endBurst();
  }

  #endBurst(): void {
    if (this.#burst === null) return;
    const { turn, endsAt, advances } = this.#burst;
    this.#burst = null;

    turn.spentMs = MAX_MS_PER_TURN - (endsAt - this.#clock.nowMs());
    // A handler that awaits a query after each step must not waste 256 immediates every time.
    this.#maxBurstLength = Math.min(MAX_BURST_LENGTH, 32 * advances);
  }
}
