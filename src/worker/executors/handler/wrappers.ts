/* Lets steps/failed-runs.ts find a user's own function inside the wrappers that we put around it. */

/** Global, because the `quorate` command and a handler module each have a copy of this code. */
const WRAPPED = Symbol.for('quorate.wrapped');

export const markAsWrapper = <Wrapper extends object>(wrapped: object, wrapper: Wrapper): Wrapper =>
  Object.assign(wrapper, { [WRAPPED]: wrapped });

export function unwrap(wrapper: object): object {
  const wrapped: unknown = Reflect.get(wrapper, WRAPPED);
  return typeof wrapped === 'function' ? unwrap(wrapped) : wrapper;
}
