import type {
  Effects,
  RaftEvent,
  RaftInit,
  RaftOptions,
  RaftStatus,
  ServerId,
  StepResult,
  WriteSeq,
} from '../../../raft/index.ts';
import type { Core } from './core.ts';
import type { Numbers } from './numbers.ts';
import { applyWrite, correctShell, type PendingWrite, type Shell } from './server.ts';

/** Known bugs, wrapped around the correct core. The model check must find each of them. */

/** A core that delegates every call. Each bug overrides one behaviour. */
class Wrapper implements Core {
  readonly inner: Core;

  constructor(inner: Core) {
    this.inner = inner;
  }

  step(event: RaftEvent): StepResult {
    return this.inner.step(event);
  }

  drain(effects: Effects): boolean {
    return this.inner.drain(effects);
  }

  clone(): Core {
    return new (this.constructor as new (inner: Core) => Wrapper)(this.inner.clone());
  }

  encodeTo(numbers: Numbers): void {
    this.inner.encodeTo(numbers);
  }

  status(): RaftStatus {
    return this.inner.status();
  }

  get isLeader(): boolean {
    return this.inner.isLeader;
  }

  get term(): Core['term'] {
    return this.inner.term;
  }

  get leader(): Core['leader'] {
    return this.inner.leader;
  }

  get commit(): Core['commit'] {
    return this.inner.commit;
  }

  get lastIndex(): Core['lastIndex'] {
    return this.inner.lastIndex;
  }
}

/** Reports a write as durable when it is issued, not when it is synced (traps A1, A4). */
class ReportsDurableEarly extends Wrapper {
  override drain(effects: Effects): boolean {
    const filled = this.inner.drain(effects);
    const last = effects.writes[effects.writes.length - 1];
    if (last !== undefined) this.inner.step({ type: 'persisted', seq: last.seq as WriteSeq });
    return filled;
  }
}

/** Counts every vote response as granted. */
class CountsRejections extends Wrapper {
  override step(event: RaftEvent): StepResult {
    if (event.type === 'message' && event.message.type === 'voteResponse') {
      return this.inner.step({ type: 'message', message: { ...event.message, granted: true } });
    }
    return this.inner.step(event);
  }
}

/**
 * Answers reads from the leader's own commit index, without asking whether it still leads (trap
 * A44).
 */
class ReadsWithoutQuorum extends Wrapper {
  #context = 0;

  override step(event: RaftEvent): StepResult {
    if (event.type !== 'read' || !this.inner.isLeader) return this.inner.step(event);
    this.#context = event.context;
    return { code: 'ok' };
  }

  override drain(effects: Effects): boolean {
    const filled = this.inner.drain(effects);
    if (this.#context === 0) return filled;
    effects.reads.push({ context: this.#context, granted: true, index: this.inner.commit });
    this.#context = 0;
    return true;
  }
}

const around = (name: string, make: (inner: Core) => Core): Shell => ({
  ...correctShell,
  name,
  make: (init: RaftInit, options: RaftOptions) => make(correctShell.make(init, options)),
});

export const BUGS: readonly Shell[] = [
  around('tells-early', (inner) => new ReportsDurableEarly(inner)),
  around('counts-refusals', (inner) => new CountsRejections(inner)),
  around('reads-alone', (inner) => new ReadsWithoutQuorum(inner)),
  {
    ...correctShell,
    name: 'forgets-votes',
    // Persists the term but not a vote for another server (trap A3), so the server can vote again
    // after a crash.
    write: (disk, { order, state }: PendingWrite, server) => {
      const { hardState } = order;
      const forgotten =
        hardState !== null && hardState.vote !== server
          ? { ...hardState, vote: 0 as ServerId }
          : hardState;
      return applyWrite(disk, { order: { ...order, hardState: forgotten }, state });
    },
  },
  {
    ...correctShell,
    name: 'loses-entries',
    // The truncation and the entries after it are two writes, and only the first is synced. The
    // last appended entry is lost.
    write: (disk, { order, state }: PendingWrite) =>
      applyWrite(disk, { order: { ...order, entries: order.entries.slice(0, -1) }, state }),
  },
];
