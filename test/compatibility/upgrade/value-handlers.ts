/** The user's handler with dates and bytes. It is copied to each machine, beside the package. */
import { randomUUID } from 'node:crypto';
import { appendFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import type { HandlerContext } from '../../../src/protocol/handlers.ts';

/** One line of the file `value-effects`: the body of a step has run. */
export interface ValueEffect {
  readonly taskId: string;
  readonly round: number;
  readonly name: 'write' | 'read';
  /** The release of the worker, such as 0.13.0. */
  readonly version: string;
  /** Two effects have the same id if no replay came between them. */
  readonly runId: string;
  /** The different forms in which the handler has got its values so far. */
  readonly forms: readonly string[];
}

export interface DiaryInput {
  readonly emptySteps: number;
  /** Long enough to be compressed. The handler returns it at its end. */
  readonly cover: string;
}

const MANIFEST = join(import.meta.dirname, 'quorate/package.json');
const { version } = JSON.parse(readFileSync(MANIFEST, 'utf8'));

export default {
  /** Each round stores more values, looks at the values of all rounds, and waits for a signal. */
  async diary({ emptySteps, cover }: DiaryInput, { taskId, step, waitForSignal }: HandlerContext) {
    const runId = randomUUID();
    const values: unknown[] = [];
    const record = (round: number, name: ValueEffect['name']): void => {
      const forms = new Set(values.map((value) => inspect(value, { breakLength: Infinity })));
      const effect: ValueEffect = { taskId, round, name, version, runId, forms: [...forms] };
      appendFileSync(join(import.meta.dirname, '../value-effects'), `${JSON.stringify(effect)}\n`);
    };

    for (let index = 0; index < emptySteps; index++) await step(`empty ${index}`, () => index);

    for (let round = 1; ; round++) {
      const writeRow = () => {
        record(round, 'write');
        return { at: new Date(0), file: Buffer.of(0, 255), samples: Int16Array.of(-1, 2) };
      };
      values.push(await step(`row ${round}`, writeRow));
      values.push(await step(`bytes ${round}`, () => Buffer.of(0, 255)));
      values.push(await step(`read ${round}`, () => record(round, 'read')));

      const signal = await waitForSignal(`after ${round}`);
      if (signal === 'end') return { round, cover };
      values.push(signal);
    }
  },
};
