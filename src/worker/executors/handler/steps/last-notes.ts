import type { Bodies } from './bodies.js';
import type { RunEnd } from './calls.js';
import type { Checkpoints } from './checkpoints.js';
import type { Phase } from './phase.js';
import type { Note, Replay } from './replay.js';

/** Writes the notes at the end of a run, which tell the next run what other entries do not show. */
export class LastNotes {
  /** How much of the history the handler had received when it last logged, or -1. */
  loggedAt = -1;
  readonly #replay: Replay;
  readonly #bodies: Bodies;
  readonly #checkpoints: Checkpoints;
  readonly #note: (note: Note) => void;
  /** The run calls `write` again once the notes are stored, and they must not be written twice. */
  #isWritten = false;

  constructor(
    replay: Replay,
    bodies: Bodies,
    checkpoints: Checkpoints,
    note: (note: Note) => void,
  ) {
    this.#replay = replay;
    this.#bodies = bodies;
    this.#checkpoints = checkpoints;
    this.#note = note;
  }

  write(end: RunEnd, stop: Phase['stop']): void {
    const hasHandlerEnded = end.type === 'threw' || end.type === 'returned';
    if (!hasHandlerEnded && this.loggedAt > this.#replay.seen) this.#note({ type: 'logged' });
    this.loggedAt = -1;

    this.#bodies.withdrawStarts();
    if (end.type === 'suspended' || this.#isWritten) return;
    this.#isWritten = true;

    const hasFailed =
      stop === null
        ? end.type === 'threw' && !end.isFinal
        : hasHandlerEnded && stop.reason === 'timeout' && !stop.isTimeoutInStep;
    if (hasFailed && this.#checkpoints.wasRead) this.#note({ type: 'restart' });
    if ((hasFailed || stop !== null) && this.#bodies.outcomes === 'complete')
      this.#note({ type: 'idle' });
  }
}
