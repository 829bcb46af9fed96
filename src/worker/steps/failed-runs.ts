/*
 * Suppose that a query outside the steps throws, and that a `catch` runs the step `notify` and
 * rethrows. In the next attempt the query works, so the handler calls `charge` in the place of
 * `notify`. That is no rename (renamed-steps.ts). But by their names, these two steps cannot be told
 * from `charge 10:00:01` and `charge 10:00:02`, of which the second must not run.
 *
 * Their functions tell them apart. So a run that throws outside its steps notes hashes of the text of
 * its handler, and of its last steps. A new step may take the place of those steps if the handler is
 * still the same, and if none of them had the new step's function.
 *
 * In doubt, the step remains a mismatch, as it does if one helper is the function of all steps.
 */
import { hash } from 'node:crypto';
import { must } from '../../model/util/invariant.ts';
import { unwrap } from '../executors/handler/wrappers.ts';
import type { Call, StepsHost } from './calls.ts';
import type { EntryWriter } from './entry-writer.ts';
import type { Replay, StoredCall } from './replay.ts';

/** How many steps the `catch` and `finally` blocks may have run. */
const MAX_NOTED_STEPS = 10;

const hashText = (code: object): string =>
  hash('sha256', Function.prototype.toString.call(unwrap(code)), 'base64url').slice(0, 11);

const hashBody = ({ step }: Call): string => hashText(must(step, 'the call is a step').body);

export class FailedRuns {
  readonly #host: StepsHost;
  readonly #replay: Replay;
  readonly #lastSteps: Call[] = [];

  constructor(host: StepsHost, replay: Replay) {
    this.#host = host;
    this.#replay = replay;
  }

  /** The handler has called a step. */
  onStep(call: Call): void {
    this.#lastSteps.push(call);
    if (this.#lastSteps.length > MAX_NOTED_STEPS) this.#lastSteps.shift();
  }

  /** The run ends with an error that does not come from its history. */
  writeNotes(writer: EntryWriter): void {
    for (const call of this.#lastSteps) {
      const hashes = { handler: hashText(this.#host.handlerFunction), body: hashBody(call) };
      // A handler that polls with a PostponeError must not fill its history.
      const noted = this.#replay.stepsBeforeErrors.get(call.name);
      if (noted?.handler !== hashes.handler || noted.body !== hashes.body)
        writer.note({ type: 'threwAfter', ...hashes }, call.name);
    }
  }

  /** Whether `finished` may only have been a reaction to an error, and is other work than `call`. */
  isOtherWork(finished: StoredCall, call: Call): boolean {
    const noted = this.#replay.stepsBeforeErrors.get(finished.name);
    if (noted === undefined || finished.kind !== 'step') return false;
    return noted.handler === hashText(this.#host.handlerFunction) && noted.body !== hashBody(call);
  }
}
