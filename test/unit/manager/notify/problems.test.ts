/** What is announced, and when. These tests need no cluster, because the decision is pure. */
import {
  listReports,
  MAX_PROBLEMS,
  markDelivered,
  updateProblems,
} from '../../../../src/manager/notify/problems.js';
import { type Alert, type AlertCode, createAlert } from '../../../../src/model/alert.js';
import type { Problem } from '../../../../src/model/channel.js';
import t from '../../../exact-tap.js';

const alert = (code: AlertCode, subject: string | null = null) => createAlert(code, subject, code);
const DOWN = alert('serviceDegraded', 'web');
const LOST = alert('nodeLost', 'w1');

/** Looks at the alerts every five seconds, and notes each message as `SECOND news key, ...`. */
class Watch {
  readonly messages: string[] = [];
  problems: Problem[] = [];
  nowMs = 0;
  observingSince = 0;
  isMuted = false;
  isHidden = false;
  isReceiverUp = true;

  /** Lets `seconds` pass, during which exactly these alerts are active. */
  see(seconds: number, ...alerts: Alert[]): this {
    for (const end = this.nowMs + seconds * 1000; this.nowMs < end; this.nowMs += 5000) {
      const { nowMs, observingSince, isMuted } = this;
      const seen = { nowMs, alerts, observingSince, isMuted, isHidden: () => this.isHidden };
      this.problems = updateProblems(this.problems, seen);

      const reports = listReports(this.problems, nowMs);
      if (reports.length === 0 || isMuted || !this.isReceiverUp) continue;

      const changes = reports.filter(({ news }) => news !== 'unchanged');
      const text = changes.map(({ news, problem }) => `${news} ${problem.key}`).join(', ');
      this.messages.push(`${nowMs / 1000} ${text}`);
      this.problems = markDelivered(this.problems, reports, nowMs);
    }
    return this;
  }

  set(fields: Partial<Watch>): this {
    return Object.assign(this, fields);
  }
}

t.test('a problem is announced after a minute, and its end after five quiet minutes', async (t) => {
  const watch = new Watch().see(100, DOWN).see(1000);
  t.same(watch.messages, ['60 new service web', '400 ended service web']);
  t.same(watch.problems, []);

  t.match(new Watch().see(55, DOWN).see(700), { messages: [], problems: [] }, 'a short break');
});

t.test('a problem that keeps coming and going is announced once', async (t) => {
  const [node, service] = [new Watch(), new Watch()];
  for (let round = 0; round < 30; round++) {
    node.see(20, LOST).see(200);
    service.see(40, DOWN).see(20);
  }

  t.same(node.messages, ['440 new node w1']);
  t.same(service.messages, ['480 new service web']);

  t.same(new Watch().see(5, LOST).see(400).see(5, LOST).see(400).see(5, LOST).messages, []);
});

t.test('a service that each of ten restarts disturbs briefly is not announced', async (t) => {
  const watch = new Watch();
  for (let machine = 0; machine < 10; machine++) watch.see(20, DOWN).see(20);
  t.same(watch.messages, []);
});

t.test('a subject is one problem, whichever alerts it has', async (t) => {
  const watch = new Watch().see(30, DOWN).see(600, alert('rolloutFailed', 'web')).see(60, DOWN);
  t.same(watch.messages, ['60 new service web']);

  const workflows = new Watch();
  for (let id = 0; id < 20; id++) workflows.see(30, alert('workflowFailed', `flow-${id}`));
  t.same(workflows.messages, ['60 new workflowFailed']);
});

t.test('a warning does not hide the outage that it has predicted', async (t) => {
  const low = alert('nodeDiskLow', 'w1');
  const watch = new Watch().see(100, low).see(30, LOST, low).see(70, low).see(100, LOST, low);
  watch.see(100, low).see(100, LOST);
  t.same(watch.messages, ['60 new node w1', '260 worse node w1']);
});

t.test('a failing backup of a volume is not resolved by becoming overdue', async (t) => {
  const watch = new Watch().see(100, alert('volumeBackupFailing', 'db'));
  watch.see(900, alert('volumeBackupOverdue', 'db'));
  t.same(watch.messages, ['60 new volume db', '160 worse volume db']);
});

t.test('a lasting warning does not hide a second outage', async (t) => {
  const low = alert('nodeDiskLow', 'w1');
  const watch = new Watch().see(100, LOST).see(400, low).see(100, LOST).see(400);
  t.same(watch.messages, [
    '60 new node w1',
    '400 better node w1',
    '560 worse node w1',
    '900 ended node w1',
  ]);
});

t.test('an update that hides an outage does not turn the outage into a warning', async (t) => {
  const high = alert('serviceMemoryHigh', 'web');
  const watch = new Watch().see(100, DOWN, high).set({ isHidden: true }).see(600, high);
  t.same(watch.set({ isHidden: false }).see(100, DOWN, high).messages, ['60 new service web']);
});

t.test('open problems are repeated daily, in one message', async (t) => {
  const watch = new Watch().see(600, DOWN).see(180_000, DOWN, LOST);
  t.same(watch.messages.slice(2), [
    '86460 reminder service web, reminder node w1',
    '172860 reminder service web, reminder node w1',
  ]);
});

t.test('a receiver that was down during a whole incident hears of it afterwards', async (t) => {
  const watch = new Watch().set({ isReceiverUp: false }).see(100, DOWN).see(900);
  t.same(watch.set({ isReceiverUp: true }).see(60).messages, ['1000 missed service web']);
});

t.test('a problem that comes back while its end is on the way is announced again', async (t) => {
  const watch = new Watch().see(100, DOWN).set({ isReceiverUp: false }).see(400);
  const reports = listReports(watch.problems, watch.nowMs);

  watch.see(5, DOWN);
  watch.set({ problems: markDelivered(watch.problems, reports, watch.nowMs) });

  t.same(watch.set({ isReceiverUp: true }).see(100, DOWN).messages.at(-1), '565 new service web');
});

t.test('no end is announced before it can be known', async (t) => {
  const watch = new Watch().see(100, LOST).see(290).set({ observingSince: 390_000 }).see(900);
  t.same(watch.messages.at(-1), '450 ended node w1', 'a new leader watches for a minute');

  const early = new Watch().see(100, LOST).see(120).set({ observingSince: 220_000 }).see(900);
  t.same(
    early.messages.at(-1),
    '400 ended node w1',
    'a failover does not restart the five minutes',
  );

  t.equal(new Watch().see(100, LOST).set({ isHidden: true }).see(900).messages.length, 1);
});

t.test('after a mute, only what is still wrong is announced', async (t) => {
  const watch = new Watch().set({ isMuted: true }).see(600, DOWN, LOST).see(10, LOST);
  t.same(watch.set({ isMuted: false }).see(900, LOST).messages, ['610 new node w1']);
});

t.test('the list of problems is bounded, and no change is left out', async (t) => {
  const alerts = Array.from({ length: 2500 }, (_, index) => alert('nodeLost', `w${index}`));
  const watch = new Watch().see(100, ...alerts);

  t.equal(watch.problems.length, MAX_PROBLEMS + 1);
  t.same(
    watch.messages.map((text) => text.split(', ').length),
    [500, 500, 500, 500, 1],
  );
});
