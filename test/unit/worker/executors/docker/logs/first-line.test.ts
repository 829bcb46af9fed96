/** A restarted worker attaches to a container in the middle of a line that does not end. */
import { FirstLine } from '../../../../../../src/worker/executors/docker/logs/first-line.ts';
import type { LogLine } from '../../../../../../src/worker/executors/docker/logs/frames.ts';
import t from '../../../../../support/exact-tap.ts';
import { ManualClock } from '../../../../../support/manual-clock.ts';

const toFrame = (text: string): LogLine => ({
  stream: 'stdout',
  bytes: Buffer.from(text),
  loggedAt: 1,
});

t.test("a progress bar is joined although the engine's log lags behind", async (t) => {
  const bar = Array.from({ length: 20_000 }, (_, step) => `${step}\r`).join('');
  const engineLog: LogLine[] = [];
  const copied: string[] = [];
  const clock = new ManualClock();
  const line = new FirstLine({
    stream: 'stdout',
    loggedText: null,
    since: 0,
    log: { readSince: () => [...engineLog] } as never,
    clock,
    signal: new AbortController().signal,
    copyFromLog: ({ bytes }) => copied.push(bytes.toString()),
    copyFromAttachment: () => t.fail('the beginning of the bar would be missing'),
    markGap: (reason) => t.fail(reason),
  });

  // The attachment has missed 100 characters, and the engine logs the bar 300 ms late.
  const adding = line.add(toFrame(bar.slice(100)));
  await clock.advance(300);
  engineLog.push(toFrame(bar));
  await clock.advance(1000);

  t.equal(await adding, 'copied');
  t.ok(copied.join('') === bar, 'the whole bar is in the output');
});
