/*
 * A task whose undoing is outstanding will be replayed, perhaps weeks later. If its handler reads the
 * results of its dependencies, the replay needs those results to reach the undos.
 */
import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { hasRule } from '../../../model/versions.ts';
import { dependencyId } from '../../../model/workflow.ts';
import { findFinished } from '../../state/tasks/finished.ts';
import { findTaskOrRemains, type Reader } from '../workflows/workflows.ts';

type Links = Task['own']['links'];

/** PERF: the links of each task in `owingUndo`, so that only the first purge reads the task. */
const knownLinks = new WeakMap<object, Links>();

/** The tasks on which the tasks with an outstanding undoing depend. */
export function findUndoDependencies(reader: Reader): Set<TaskId> {
  const { state } = reader;
  const ids = new Set<TaskId>();
  if (!hasRule(state, 'undoingKeepsDependencies')) return ids;

  // An element has the dependencies of its array.
  const arrays = new Map<TaskId, Links>();
  const readArray = (id: TaskId): Links => findTaskOrRemains(reader, id)?.own.links ?? null;
  const add = (links: Links): void => {
    for (const dependency of links?.dependsOn ?? []) ids.add(dependencyId(dependency));
  };

  for (const [id, token] of state.finished.owingUndo) {
    const links = readLinks(reader, id, token);
    const arrayId = links?.isElement ? links.parent : undefined;
    if (arrayId === undefined) add(links);
    else arrays.getOrInsertComputed(arrayId, () => readArray(arrayId));
  }
  for (const links of arrays.values()) add(links);
  return ids;
}

function readLinks({ state, lookup }: Reader, id: TaskId, token: object): Links {
  if (!knownLinks.has(token))
    knownLinks.set(token, findFinished(state.finished, id, lookup)?.own.links ?? null);
  return knownLinks.get(token) ?? null;
}
