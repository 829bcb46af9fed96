/*
 * Unfinished tasks are stored in records called *packs*. A task's queuedSeq is its number in the
 * order of submission, and the tasks of 16 consecutive numbers share a pack.
 */
import type { Task } from '../../../model/task.ts';
import { isLargeRun } from '../../codec/json.ts';
import { groupStart, packKey } from '../../codec/records.ts';

/**
 * The number of the task's pack (unfinished.ts): the lowest queuedSeq that it may hold. A large
 * task has a pack of its own, whose number is the negative of its queuedSeq.
 */
export const packOf = (task: Task): number =>
  isLargeRun(task.run) || hasLargeLinks(task) ? -task.queuedSeq : groupStart(task.queuedSeq);

/** This rule must never change, because the keys of stored records depend on it. */
const hasLargeLinks = ({ options, own: { links } }: Task): boolean =>
  links !== null && (options.kind === 'workflow' || links.dependsOn.length > 16);

export const keyOf = (pack: number): string => packKey(Math.abs(pack), pack < 0);
