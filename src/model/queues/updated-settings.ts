/*
 * Suppose that a file declares the queue `mail` with a `concurrency`, and an administrator later
 * sets a `rateLimit` with `queues.update`. The next `quorate apply` must not remove that limit. So
 * a queue remembers its *updates*: the settings that an update has set last, with their values.
 *
 * - An update adds its settings to the updates. A setting that it sets to null leaves them.
 * - A file is applied on top of the updates, and takes over each setting that it names, even with
 *   null. If a later file leaves that setting out, the setting returns to its default.
 * - `upsert` and `reset` forget all updates.
 *
 * Each field of a section, such as `perGroup.concurrency`, is a setting of its own, and so is each
 * limit of each group. The updates are always a part of the queue's settings, and so never larger.
 */

import { QUEUE_SETTINGS, type QueuePatch, type QueueSettings } from '../queue.ts';

/** The updates after an update with these changes. Null stands for none. */
export const addUpdates = (updates: QueuePatch | null, changes: QueuePatch): QueuePatch | null =>
  overwrite(updates, changes, 'store');

/** The updates that remain after a file has taken over the settings that it names. */
export const omitUpdates = (updates: QueuePatch | null, file: QueuePatch): QueuePatch | null =>
  overwrite(updates, file, 'omit');

/** Stores or omits each setting that `changes` names, and leaves no empty section behind. */
function overwrite(
  updates: object | null,
  changes: object,
  action: 'store' | 'omit',
  path: readonly string[] = [],
): object | null {
  // Use a Map, because a group may be named like an inherited property, such as `constructor`.
  const result = new Map(Object.entries(updates ?? {}));
  for (const [name, value] of Object.entries(changes)) {
    const fieldPath = [...path, name];

    let next = action === 'store' ? value : null;
    if (value !== null && isSection(fieldPath))
      next = overwrite(result.get(name) ?? null, value, action, fieldPath);

    if (next === null) result.delete(name);
    else result.set(name, next);
  }
  return result.size === 0 ? null : Object.fromEntries(result);
}

/** The settings in a patch with their values, by paths such as `perGroup.concurrency`. */
export function listSettings(
  patch: object | null,
  path: readonly string[] = [],
): [path: string, value: unknown][] {
  return Object.entries(patch ?? {}).flatMap(([name, value]) => {
    const fieldPath = [...path, name];
    return isSection(fieldPath) ? listSettings(value, fieldPath) : [[fieldPath.join('.'), value]];
  });
}

/** Whether a patch changes this part field by field. A `rateLimit` is replaced as a whole. */
function isSection([name, ...rest]: readonly string[]): boolean {
  if (rest.length > 0) return name === 'groupLimits' && rest.length === 1;
  const unset = QUEUE_SETTINGS[name as keyof QueueSettings];
  return typeof unset === 'object' && unset !== null;
}
