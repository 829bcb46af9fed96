import type { QuorateError } from '../../../src/protocol/errors.ts';
import type { Release } from './machine.ts';

/** A point of the upgrade at which all managers run the same release. */
export interface Stage {
  readonly managers: Release;
  /** The release of the workers on which the checks run. */
  readonly worker: Release;
}

/** Resolves to 'accepted', or to the code of the call's error. */
export const getOutcome = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'accepted',
    (error: QuorateError) => error.code,
  );
