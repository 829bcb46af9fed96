/** A sweep as docs/guides/batch-jobs.md shows it. It sends a script, and collects a file for each line. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from '../../support/exact-tap.ts';

const LINES = ['alpha', 'two words', 'ümlaut', '4', 'five', 'six'];
const SCRIPT = 'mkdir out; echo "$QUORATE_ARRAY_INPUT" > out/line.csv; echo "$QUORATE_ARRAY_INDEX"';

export class SweepJob {
  readonly id: string;
  readonly #folder: string;

  /** `parent` must lie outside the command's folder, or the script would keep its path there. */
  constructor(parent: string, id: string) {
    this.id = id;
    this.#folder = join(parent, id);
    mkdirSync(join(this.#folder, 'sent'), { recursive: true });
    writeFileSync(join(this.#folder, 'sent/simulate.sh'), SCRIPT);
    writeFileSync(join(this.#folder, 'params.txt'), `${LINES.join('\n')}\n`);
  }

  /** The arguments of `quorate run` or `quorate submit`. */
  toArgs(...flags: string[]): string[] {
    return [
      ...['--id', this.id, '--send', join(this.#folder, 'sent'), '--collect', 'out/*.csv'],
      ...['--each-line', join(this.#folder, 'params.txt'), ...flags, '--', 'sh', 'simulate.sh'],
    ];
  }

  toOutputFlags(name = 'results'): string[] {
    return ['--output-dir', join(this.#folder, name)];
  }

  checkOutput(t: Test, name = 'results'): void {
    const read = (index: number, file: string): string | null => {
      const path = join(this.#folder, name, `${index}`, file);
      return existsSync(path) ? readFileSync(path, 'utf8') : null;
    };
    t.same(
      LINES.map((_, index) => [read(index, 'files/out/line.csv'), read(index, 'stdout')]),
      LINES.map((line, index) => [`${line}\n`, `${index}\n`]),
      `each element of ${this.id} has brought back its file and its output`,
    );
  }
}
