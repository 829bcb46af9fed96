/*
 * Suppose that a step throws `new Declined()`, and that the handler's `errors` do not list that
 * class. The handler catches a copy without the class, so `error instanceof Declined` would be false,
 * and the unpaid order would ship.
 *
 * To prevent that, the class of every thrown error gets a `Symbol.hasInstance`, which fails the task
 * in place of that wrong answer. The hook never answers true, although this process knows the class.
 * A replay on another worker might not know the class, and would then take the other branch.
 *
 * A worker that only replays the step has never seen the class. So `Error` gets the hook too, as soon
 * as the copy of an error has lost a class, and all its subclasses inherit the hook.
 *
 * An instance in the value of a step (stored-values.ts) is guarded only on a worker that has seen its
 * class. Such a class inherits its test from `Function.prototype`, where nobody can replace it.
 */
import { listPrototypes } from '../../../model/util/class-members.ts';

interface Copy {
  /** The classes of the original that the copy lacks. */
  readonly lostClasses: readonly string[];
  /** Throws, unless the copy's run is over. */
  readonly onTested: (className: string) => void;
}

const copies = new WeakMap<object, Copy>();
const hookedClasses = new WeakSet<object>();

export function watchCopy(copy: object, watch: Copy): void {
  copies.set(copy, watch);
  if (watch.lostClasses.length > 0 && copy instanceof Error) hookOnce(Error);
}

/** A step may throw or return the copy of an earlier step's error, which stands for these classes. */
export const listLostClasses = (error: object): readonly string[] =>
  copies.get(error)?.lostClasses ?? [];

/** Hooks the classes of a thrown object, except for those of JavaScript itself, such as `Error`. */
export function hookClasses(thrown: object): void {
  for (const prototype of listPrototypes(thrown)) hookClass(prototype.constructor);
}

export function hookClass(ownClass: unknown): void {
  if (typeof ownClass !== 'function' || hookedClasses.has(ownClass)) return;
  if (!isBuiltIn(ownClass)) hookOnce(ownClass);
}

interface Class {
  readonly name: string;
  [Symbol.hasInstance](value: unknown): boolean;
}

/** This test also recognizes the `Error` of another realm. */
const isBuiltIn = (thrownClass: object): boolean =>
  Function.prototype.toString.call(thrownClass).endsWith('{ [native code] }');

function hookOnce(thrownClass: Class): void {
  if (hookedClasses.has(thrownClass)) return;
  hookedClasses.add(thrownClass);

  const test = thrownClass[Symbol.hasInstance];
  // Subclasses inherit the hook, so `this` is the class on the right of `instanceof`.
  function hasInstance(this: Class, value: unknown): boolean {
    if (test.call(this, value)) return true;
    const copy = copies.get(value as object);
    if (copy?.lostClasses.includes(this.name)) copy.onTested(this.name);
    return false;
  }
  // This fails for a frozen class, and for our own classes, which every copy keeps.
  Reflect.defineProperty(thrownClass, Symbol.hasInstance, {
    value: hasInstance,
    writable: true,
    configurable: true,
  });
}
