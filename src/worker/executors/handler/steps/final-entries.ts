/**
 * Writes notes into the task's history at the end of a run (steps.ts). The next run executes the
 * handler from its first line, and the notes tell it what the other entries do not show:
 *
 * - `logged`: the handler has logged up to this place, so those lines must not be printed again.
 * - `restart`: the handler has failed outside its steps, so it must read its checkpoints anew.
 * - `idle`: every step that has begun has a stored outcome, so a cancel may skip all other steps.
 */

import type { RunEnd } from './calls.js';
import type { Checkpoints } from './checkpoints.js';
import type { Phase } from './phase.js';
import type { Note, Replay } from './replay.js';
import type { Bodies } from './step-bodies.js';

const NOT_LOGGED = -1;

export class LastNotes {
  /** How much of the history the handler had received when it last logged. */
  loggedAt = NOT_LOGGED;
  readonly #replay: Replay;
  readonly #bodies: Bodies;
  readonly #checkpoints: Checkpoints;
  readonly #note: (note: Note) => void;
  /** The run calls `write` again once the notes are stored, and they must not be written twice. */
  #areEndNotesWritten = false;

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
    const wouldLogAgain = this.loggedAt > this.#replay.seen;
    if (!hasHandlerEnded && wouldLogAgain) this.#note({ type: 'logged' });
    this.loggedAt = NOT_LOGGED;

    // An at-most-once step may have announced its start, although its body will not run now.
    this.#bodies.withdrawStarts();
    if (end.type === 'suspended' || this.#areEndNotesWritten) return;
    this.#areEndNotesWritten = true;

    const isStopped = stop !== null;
    const threwOutsideSteps = !isStopped && end.type === 'threw' && !end.isFinal;
    const timedOutOutsideSteps = stop?.reason === 'timeout' && !stop.isTimeoutInStep;
    const hasFailed = threwOutsideSteps || (hasHandlerEnded && timedOutOutsideSteps);
    if (hasFailed && this.#checkpoints.wasRead) this.#note({ type: 'restart' });

    const mayRunAgain = hasFailed || isStopped;
    if (mayRunAgain && this.#bodies.outcomes === 'complete') this.#note({ type: 'idle' });
  }
}
