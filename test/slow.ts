/**
 * Marks the cases that `make test` leaves out. They run whenever their file is run directly, as
 * mutants and `make test FILES=...` do. `make test-long ONLY=slow-cases` runs every file that
 * imports this one.
 */
import { basename, dirname } from 'node:path';
import t from './exact-tap.js';

/** True in the processes of `make test`, which start from dist/groups (groups.ts). */
export const isQuick = basename(dirname(process.argv[1] ?? '')) === 'groups';

/** `slow.test` takes the place of `t.test` for a top-level test that needs over 5 s of CPU. */
export const slow = isQuick ? ({ test: () => {} } as unknown as typeof t) : t;
