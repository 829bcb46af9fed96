/** The size of the pages that a reader of a log asks for. */
import { Followers } from '../../../../src/client/tasks/log-polls.ts';
import { type FetchLogPage, readLog } from '../../../../src/client/tasks/logs.ts';
import { PAGE_BYTES } from '../../../../src/protocol/log-frames.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';

/** Reads one page at each speed, in bytes per millisecond. Returns the sizes of the pages in KiB. */
async function readAtSpeeds(speeds: number[]): Promise<number[]> {
  const sizes: number[] = [];
  let nowMs = 0;
  const clock = { ...systemClock, nowMs: () => nowMs };
  const fetchPage: FetchLogPage = async ({ from = 0 }, { maxLogBytes = PAGE_BYTES }) => {
    nowMs += maxLogBytes / (speeds[sizes.length] as number);
    sizes.push(Math.round(maxLogBytes / 1024));
    const next = sizes.length < speeds.length ? { epoch: 1, from: from + maxLogBytes } : null;
    const written = { output: 'x'.repeat(maxLogBytes), outputSegments: [], outputBase64: null };
    const attempt = { attempt: 1, epoch: 1, nodeId: 'w1' };
    return { state: 'running', ...attempt, from, ...written, missing: null, next };
  };

  for await (const _ of readLog(fetchPage, {}, clock, new Followers(clock)));
  return sizes;
}

const FAST = 100_000;
const ONE_MEGABIT = 125;

t.test('pages grow on a fast link, up to a limit', async (t) => {
  t.strictSame(await readAtSpeeds(Array(5).fill(FAST)), [64, 128, 256, 512, 512]);
});

t.test('a page takes at most 200 ms, unless it has the usual size', async (t) => {
  t.strictSame(await readAtSpeeds(Array(3).fill(ONE_MEGABIT)), [64, 64, 64]);
  t.strictSame(await readAtSpeeds(Array(4).fill(1024)), [64, 128, 200, 200]);
});

t.test('pages shrink at once when the link slows down', async (t) => {
  t.strictSame(await readAtSpeeds([FAST, FAST, ONE_MEGABIT, ONE_MEGABIT]), [64, 128, 256, 64]);
});
