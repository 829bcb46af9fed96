/** What the tests of steps with an `undo` share. */

import { type HandlerContext, NonRetryableError } from '../../../../src/index.ts';
import { RULES } from '../../../../src/model/versions.ts';
import type { Test } from '../../../support/exact-tap.ts';
import { raise, start } from '../../../support/sdk/step-cluster.ts';

export const refuse = raise(new NonRetryableError('refused'));

/** Like `start`, with steps that log their name, and whose undos log it with a minus sign. */
export async function startSaga(t: Test, options?: Parameters<typeof start>[1]) {
  const story = await start(t, options);
  const { cluster, client, log, effect } = story;
  /** The undos that fail for good. */
  const broken = new Set<string>();

  const undo = (name: string) => () => (broken.has(name) ? refuse() : log.push(`-${name}`));
  const work = ({ step }: HandlerContext, name: string) =>
    step(name, effect(name), { undo: undo(name) });

  /** Lets time pass, and returns the task's state together with that of its undoing. */
  const stateAfter = async (duration: string, id = 'main') => {
    await cluster.advance(duration);
    const task = await client.getTask(id);
    return [task.state, task.undo];
  };
  const getError = async (id = 'main') => (await client.getTask(id)).result?.error;
  return { ...story, broken, undo, work, stateAfter, getError };
}

/** Like `startSaga`, but all tasks keep the rules of 0.14.0 for irreversible steps. */
export function startOldSaga(t: Test, options?: Parameters<typeof start>[1]) {
  const { irreversibleAlone, undoHeldByDescendants } = RULES;
  Object.assign(RULES, { irreversibleAlone: Infinity, undoHeldByDescendants: Infinity });
  t.teardown(() => void Object.assign(RULES, { irreversibleAlone, undoHeldByDescendants }));
  return startSaga(t, options);
}
