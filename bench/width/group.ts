/** A group of rows, and what the group is given. */
import type { Bull } from './bull.ts';
import type { Row } from './rows.ts';
import type { Site } from './site.ts';

export interface Setting {
  readonly site: Site;
  readonly bull: Bull;
  /** Multiplies the size of an input by the flag `--scales`. */
  readonly scaled: (size: number) => number;
  /**
   * Runs `code` in a new process that has imported BullMQ, and returns the path of its output.
   * The code can use `queue`, `connection`, the classes that `writeProgram` imports, and
   * `print(items)`, which writes each item as a line.
   */
  readonly runBullProgram: (queue: string, code: string, connection?: object) => Promise<string>;
}

/** Prepares the cluster of one build, and returns the rows that measure that cluster. */
export type Group = (setting: Setting) => Promise<Row[]>;
