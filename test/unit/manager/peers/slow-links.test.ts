import { serverId, term } from '../../../../raft/ids.js';
import { FrameProgress } from '../../../../src/manager/peers/frame-progress.js';
import { HeartbeatDelay } from '../../../../src/manager/replica/heartbeat-delay.js';
import { DEFAULT_TIMING } from '../../../../src/manager/shared/config.js';
import t from '../../../exact-tap.js';

/** The times at which a frame of 1 MB is reported, if it arrives in packets at this rate. */
function getReports(kbits: number, progress = new FrameProgress(), startMs = 0): number[] {
  const times: number[] = [];
  for (let bytes = 1000; bytes < 1e6; bytes += 1000) {
    const elapsedMs = (8 * bytes) / kbits;
    if (progress.advance(bytes, startMs + elapsedMs)) times.push(elapsedMs);
  }
  progress.finish();
  return times;
}

t.test('a frame is a sign of life for as long as it arrives at a useful rate', async (t) => {
  t.same(getReports(1_000_000), [], 'a fast link needs no report');
  const progress = new FrameProgress();
  t.ok(Math.max(...getReports(50, progress)) < 3000, 'a trickle stops counting');
  const times = [...getReports(500, progress, 1e6), 16_000];
  t.ok(times.every((time, at) => time - (times[at - 1] ?? 0) <= 100));
});

t.test('the election timeout is longer during a transfer, and as before after it', async (t) => {
  const delay = new HeartbeatDelay(DEFAULT_TIMING);
  const heartbeat = { from: serverId(1), term: term(1) };
  delay.record(heartbeat, 0);
  delay.recordTransfer(heartbeat.from, 1450);
  delay.record(heartbeat, 1500);
  t.same([delay.getGraceTicks(1500), delay.getGraceTicks(3500)], [30, 0]);
});
