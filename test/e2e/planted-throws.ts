/**
 * Plants bugs in the `quorate` command of a process, as a module hook: see PLANTED in
 * way-back.test.ts. Each throws only for a task with a certain id.
 */
import type { LoadHook } from 'node:module';

/** The first line of a function, and the condition under which it throws. */
const BUGS: readonly (readonly [string, string])[] = [
  ['function applyCommand(context, command) {', `command.task?.id.startsWith('poison')`],
  ['function takeChanges(state) {', `state.tasks.get('unwritable')`],
  [
    '#reconcile(slot, nowMs, maxInFlight) {',
    `this.#context.host.state.tasks.get('breaks-' + slot.name)`,
  ],
  ['complete(commands, maxBytes) {', `this.#context.host.state.tasks.get('breaks-placement')`],
];

export const load: LoadHook = async (url, context, nextLoad) => {
  const loaded = await nextLoad(url, context);
  if (!url.includes('/dist/bin/') || loaded.source == null) return loaded;
  let source = String(loaded.source);
  for (const [start, condition] of BUGS)
    source = source.replace(start, `${start} if (${condition}) throw new Error('planted');`);
  return { ...loaded, source };
};
