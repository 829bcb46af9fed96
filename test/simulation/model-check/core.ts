import type {
  Effects,
  LogIndex,
  Raft,
  RaftEvent,
  RaftStatus,
  ServerId,
  StepResult,
  Term,
} from '../../../raft/index.ts';
import { cloneRaft } from './clone.ts';
import { encodeState } from './encode.ts';
import { Numbers } from './numbers.ts';

/**
 * The interface that a model needs from a core. Implemented by `CheckedRaft` and by the planted
 * bugs that wrap it (bugs.ts).
 */
export interface Core {
  step(event: RaftEvent): StepResult;
  drain(effects: Effects): boolean;
  /** Independent of the original. */
  clone(): Core;
  /**
   * Appends the whole state to `numbers`. Two cores behave alike if and only if their encodings are
   * equal.
   */
  encodeTo(numbers: Numbers): void;
  status(): RaftStatus;
  readonly isLeader: boolean;
  readonly term: Term;
  readonly leader: ServerId;
  readonly commit: LogIndex;
  readonly lastIndex: LogIndex;
}

/** The production core, which can be copied and compared here. */
export class CheckedRaft implements Core {
  readonly #raft: Raft;

  constructor(raft: Raft) {
    this.#raft = raft;
  }

  step(event: RaftEvent): StepResult {
    return this.#raft.step(event);
  }

  drain(effects: Effects): boolean {
    return this.#raft.drain(effects);
  }

  clone(): Core {
    return new CheckedRaft(cloneRaft(this.#raft));
  }

  encodeTo(numbers: Numbers): void {
    encodeState(this.#raft.state, numbers);
  }

  status(): RaftStatus {
    return this.#raft.status();
  }

  get isLeader(): boolean {
    return this.#raft.isLeader;
  }

  get term(): Term {
    return this.#raft.term;
  }

  get leader(): ServerId {
    return this.#raft.leader;
  }

  get commit(): LogIndex {
    return this.#raft.commit;
  }

  get lastIndex(): LogIndex {
    return this.#raft.lastIndex;
  }
}

/** The whole state of a core as numbers. */
export function getNumbers(raft: Raft): number[] {
  const numbers = new Numbers();
  encodeState(raft.state, numbers);
  return [...numbers.values.subarray(0, numbers.length)];
}
