/** The handlers of attempts.test.ts. FAULT makes this worker differ from the others. */
import { appendFileSync, existsSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { z } from 'zod';
import { defineHandlers, PostponeError } from '../../../src/worker/index.ts';

const { FAULT } = process.env;

async function untilExists(file: string): Promise<void> {
  while (!existsSync(file)) await pause(10);
}

export default defineHandlers({
  work: async ({ gate }: { readonly gate: string }) => {
    if (FAULT === 'broken' && !existsSync(`${gate}.repaired`)) throw new Error('disk full');
    await untilExists(gate);
  },
  convert: {
    input: z.object({ format: z.enum(FAULT === 'newer' ? ['png', 'webp'] : ['png']) }),
    run: ({ format }) => format,
  },
  /** Ignores its signal. */
  deaf: async ({ gate }: { readonly gate: string }, { log }) => {
    log('started');
    await untilExists(gate);
  },
  limited: {
    concurrency: 1,
    run: async ({ file }: { readonly file: string }, { attempt }) => {
      const isFirst = !existsSync(file);
      appendFileSync(file, '(');
      await pause(20);
      appendFileSync(file, ')');
      if (isFirst) throw new PostponeError('50ms', { queue: true });
      return attempt;
    },
  },
});
