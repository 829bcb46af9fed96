import { setTimeout as sleep } from 'node:timers/promises';
import { defineHandlers, type HandlerContext } from '../../src/worker/index.js';

/** Jobs for screenshots. They take a while, report progress, and fail on request. */
interface Input {
  readonly ms?: number;
  readonly fail?: string;
}
const PARTS = 10;

async function work(
  { ms = 50, fail }: Input,
  { signal, progress, log }: HandlerContext,
): Promise<{ readonly parts: number }> {
  for (let part = 1; part <= PARTS; part++) {
    await sleep(ms / PARTS, undefined, { signal });
    log(`part ${part} of ${PARTS} is done`);
    progress(part / PARTS, `${part} of ${PARTS} parts`);
  }
  if (fail !== undefined) throw new TypeError(fail);
  return { parts: PARTS };
}

export default defineHandlers({ thumbnail: work, report: work, transcode: work });
