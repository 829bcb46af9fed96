/**
 * Plants bugs in the `quorate` command of a process, before Node.js compiles it: see PLANTED in
 * way-back.test.ts. Each throws only for a task with a certain id.
 */
import Module from 'node:module';

/** The first line of a function, and the condition under which it throws. */
const BUGS: readonly (readonly [string, string])[] = [
  ['function applyCommand(context, command) {', `command.task?.id.startsWith('poison')`],
  ['function takeChanges(state) {', `state.tasks.get('unwritable')`],
  [
    '#reconcile(slot, nowMs, maxInFlight) {',
    `this.#context.host.state.tasks.get('breaks-' + slot.name)`,
  ],
  [
    'complete({ at, commands }, maxBytes) {',
    `this.#context.host.state.tasks.get('breaks-placement')`,
  ],
];

const loader = Module.prototype as unknown as { _compile(text: string, ...rest: unknown[]): void };
const compile = loader._compile;
loader._compile = function (text, ...rest) {
  let source = text;
  for (const [start, condition] of BUGS)
    source = source.replace(start, `${start} if (${condition}) throw new Error('planted');`);
  return compile.call(this, source, ...rest);
};
