/*
 * The stored copy of an error keeps only plain data. Suppose that the original has a Response in its
 * field `response`. If the copy simply lacked that field, `error.response?.status === 404` would be
 * false. So the copy gets a marker in that place, which fails the task when it is read.
 */

/** Loggers and JavaScript itself read these fields of any error, which must not fail a task. */
const NEVER_MARKED = new Set(['code', 'errors', 'then', 'toJSON']);

/** For each object with markers, the class that each marked field had. */
const markers = new WeakMap<object, Map<PropertyKey, string>>();

/** `onRead` throws, unless the copy's run is over. */
export function markLostField(
  owner: object,
  name: string,
  className: string,
  onRead: () => void,
): void {
  const existing = Object.getOwnPropertyDescriptor(owner, name);
  if (NEVER_MARKED.has(name) || existing?.value != null) return;

  markers.set(owner, (markers.get(owner) ?? new Map()).set(name, className));
  Object.defineProperty(owner, name, {
    enumerable: false,
    configurable: true,
    get: onRead,
    set(value) {
      markers.get(owner)?.delete(name);
      Object.defineProperty(owner, name, { value, enumerable: true, writable: true });
    },
  });
}

export const listMarkedFields = (owner: object): string[] =>
  Array.from(markers.get(owner)?.keys() ?? [], String);

/** The class that a marked field had. Quorate's own code must not read that field. */
export const getLostClass = (owner: unknown, name: PropertyKey): string | undefined =>
  markers.get(owner as object)?.get(name);
