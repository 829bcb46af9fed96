/**
 * A task that brings its files runs in a *working directory* that belongs to one attempt. A program
 * has that directory inside its scratch directory, and a container has it at a fixed path.
 *
 * Every file that was sent has the same time, long ago. A program that rewrites such a file changes
 * its time, which is how the worker tells output from input without reading either.
 */

import { STDIN_ENTRY } from '../../model/tasks/archive.ts';

/** The name of the working directory in a program's scratch directory. */
export const WORK_DIRECTORY = 'work';
export const CONTAINER_WORK_DIRECTORY = '/quorate-work';

export const MISSING_STDIN = `its archive has no file ${STDIN_ENTRY} for stdin`;

/** The size of each file that was sent, by its path in the working directory. */
export type SentSizes = ReadonlyMap<string, number>;
