/**
 * What is announced, and when. These tests need no cluster, because the decision is pure.
 *
 * All alerts about one subject, such as the node w1, form one *problem*. A problem is announced
 * when its alert has lasted 60 s, and its end after 300 s without the alert. An alert of the level
 * `bad` is an *outage*, and any other is a *warning*.
 *
 * The message `60 new service web` was sent at second 60, and says that the problem `service web`
 * is new.
 */
import {
  listReports,
  MAX_PROBLEMS,
  markDelivered,
  updateProblems,
} from '../../../../src/manager/notify/problems.ts';
import { type Alert, type AlertCode, createAlert } from '../../../../src/model/alert.ts';
import type { Problem } from '../../../../src/model/channel.ts';
import t from '../../../support/exact-tap.ts';

const alert = (code: AlertCode, subject: string | null = null) => createAlert(code, subject, code);
const WEB_OUTAGE = alert('serviceDegraded', 'web');
const NODE_OUTAGE = alert('nodeLost', 'w1');

/** Plays the notifier: looks at the alerts every five seconds, and records each message. */
class Watch {
  readonly messages: string[] = [];
  problems: Problem[] = [];
  nowMs = 0;
  /** When the current leader began to observe, in milliseconds. Setting it plays a failover. */
  observingSince = 0;
  isMuted = false;
  /** Whether outages cannot be seen, as during an update. A missing alert then proves nothing. */
  isHidden = false;
  isReceiverUp = true;

  /** Lets `seconds` pass, during which exactly these alerts are active. */
  elapse(seconds: number, ...alerts: Alert[]): this {
    for (const end = this.nowMs + seconds * 1000; this.nowMs < end; this.nowMs += 5000) {
      const { nowMs, observingSince, isMuted } = this;
      const observation = { nowMs, alerts, observingSince, isMuted, isHidden: () => this.isHidden };
      this.problems = updateProblems(this.problems, observation);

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
  const watch = new Watch().elapse(100, WEB_OUTAGE).elapse(1000);
  t.same(watch.messages, ['60 new service web', '400 ended service web']);
  t.same(watch.problems, []);
});

t.test('an alert that lasts less than a minute is forgotten without a message', async (t) => {
  t.match(new Watch().elapse(55, WEB_OUTAGE).elapse(700), { messages: [], problems: [] });
});

t.test('a problem that keeps coming and going is announced once', async (t) => {
  const [node, service] = [new Watch(), new Watch()];
  for (let round = 0; round < 30; round++) {
    node.elapse(20, NODE_OUTAGE).elapse(200);
    service.elapse(40, WEB_OUTAGE).elapse(20);
  }

  // A node is announced at its third appearance within ten minutes: after 2 rounds of 220 s.
  t.same(node.messages, ['440 new node w1']);

  // The alerts of a service must add up to 300 s, which takes 8 rounds of 60 s.
  t.same(service.messages, ['480 new service web']);
});

t.test(
  'three brief alerts that are spread over more than ten minutes are not announced',
  async (t) => {
    t.same(
      new Watch()
        .elapse(5, NODE_OUTAGE)
        .elapse(400)
        .elapse(5, NODE_OUTAGE)
        .elapse(400)
        .elapse(5, NODE_OUTAGE).messages,
      [],
    );
  },
);

t.test('a service that each of ten restarts disturbs briefly is not announced', async (t) => {
  const watch = new Watch();
  for (let machine = 0; machine < 10; machine++) watch.elapse(20, WEB_OUTAGE).elapse(20);
  t.same(watch.messages, []);
});

t.test('a subject is one problem, whichever alerts it has', async (t) => {
  const watch = new Watch()
    .elapse(30, WEB_OUTAGE)
    .elapse(600, alert('rolloutFailed', 'web'))
    .elapse(60, WEB_OUTAGE);
  t.same(watch.messages, ['60 new service web']);
});

t.test('the failures of different workflows are one problem', async (t) => {
  const workflows = new Watch();
  for (let id = 0; id < 20; id++) workflows.elapse(30, alert('workflowFailed', `flow-${id}`));
  t.same(workflows.messages, ['60 new workflowFailed']);
});

t.test('an outstanding undoing does not hide that its queue is failing', async (t) => {
  const outstanding = alert('undoOutstanding', 'orders');
  const watch = new Watch().elapse(600, outstanding);
  watch.elapse(600, outstanding, alert('queueFailing', 'orders'));
  t.match(watch.messages, [/ new outstanding undoing in queue orders$/, / new queue orders$/]);
});

t.test('a warning does not hide the outage that it has predicted', async (t) => {
  const diskWarning = alert('nodeDiskLow', 'w1');
  const watch = new Watch()
    .elapse(100, diskWarning)
    .elapse(30, NODE_OUTAGE, diskWarning)
    .elapse(70, diskWarning)
    .elapse(100, NODE_OUTAGE, diskWarning);
  watch.elapse(100, diskWarning).elapse(100, NODE_OUTAGE);

  // The outage at 100 s is too short, the one at 200 s is announced, and the third is no news.
  t.same(watch.messages, ['60 new node w1', '260 worse node w1']);
});

t.test('a failing backup of a volume is not resolved by becoming overdue', async (t) => {
  const watch = new Watch().elapse(100, alert('volumeBackupFailing', 'db'));
  watch.elapse(900, alert('volumeBackupOverdue', 'db'));

  // The warning turns into an outage at 100 s.
  t.same(watch.messages, ['60 new volume db', '160 worse volume db']);
});

t.test('a lasting warning does not hide a second outage', async (t) => {
  const diskWarning = alert('nodeDiskLow', 'w1');
  const watch = new Watch()
    .elapse(100, NODE_OUTAGE)
    .elapse(400, diskWarning)
    .elapse(100, NODE_OUTAGE)
    .elapse(400);

  // The outages last from 0 to 100 s, and from 500 to 600 s.
  t.same(watch.messages, [
    '60 new node w1',
    '400 better node w1',
    '560 worse node w1',
    '900 ended node w1',
  ]);
});

t.test('an update that hides an outage does not turn the outage into a warning', async (t) => {
  const memoryWarning = alert('serviceMemoryHigh', 'web');
  const watch = new Watch()
    .elapse(100, WEB_OUTAGE, memoryWarning)
    .set({ isHidden: true })
    .elapse(600, memoryWarning);
  t.same(watch.set({ isHidden: false }).elapse(100, WEB_OUTAGE, memoryWarning).messages, [
    '60 new service web',
  ]);
});

t.test('open problems are repeated daily, in one message', async (t) => {
  const watch = new Watch().elapse(600, WEB_OUTAGE).elapse(180_000, WEB_OUTAGE, NODE_OUTAGE);

  // Two messages announce the problems. Reminders follow every 86,400 s after the first, at 60 s.
  t.same(watch.messages.slice(2), [
    '86460 reminder service web, reminder node w1',
    '172860 reminder service web, reminder node w1',
  ]);
});

t.test('a receiver that was down during a whole incident hears of it afterwards', async (t) => {
  const watch = new Watch().set({ isReceiverUp: false }).elapse(100, WEB_OUTAGE).elapse(900);
  t.same(watch.set({ isReceiverUp: true }).elapse(60).messages, ['1000 missed service web']);
});

t.test('a problem that comes back while its end is on the way is announced again', async (t) => {
  // Hold back the message about the end, so that the test can deliver it by hand.
  const watch = new Watch().elapse(100, WEB_OUTAGE).set({ isReceiverUp: false }).elapse(400);
  const reports = listReports(watch.problems, watch.nowMs);

  // The alert returns at 500 s. The delivery at 505 s makes it a new problem, due 60 s later.
  watch.elapse(5, WEB_OUTAGE);
  watch.set({ problems: markDelivered(watch.problems, reports, watch.nowMs) });

  t.same(
    watch.set({ isReceiverUp: true }).elapse(100, WEB_OUTAGE).messages.at(-1),
    '565 new service web',
  );
});

t.test('a new leader watches for a minute before it announces an end', async (t) => {
  // The end would be due at 400 s, but the leader changes at 390 s.
  const watch = new Watch()
    .elapse(100, NODE_OUTAGE)
    .elapse(290)
    .set({ observingSince: 390_000 })
    .elapse(900);
  t.same(watch.messages.at(-1), '450 ended node w1');
});

t.test('an early failover does not delay the announcement of an end', async (t) => {
  const watch = new Watch()
    .elapse(100, NODE_OUTAGE)
    .elapse(120)
    .set({ observingSince: 220_000 })
    .elapse(900);
  t.same(
    watch.messages.at(-1),
    '400 ended node w1',
    'a failover does not restart the five minutes',
  );
});

t.test('no end is announced while the problem is hidden', async (t) => {
  t.equal(
    new Watch().elapse(100, NODE_OUTAGE).set({ isHidden: true }).elapse(900).messages.length,
    1,
  );
});

t.test('after a mute, only what is still wrong is announced', async (t) => {
  const watch = new Watch()
    .set({ isMuted: true })
    .elapse(600, WEB_OUTAGE, NODE_OUTAGE)
    .elapse(10, NODE_OUTAGE);
  t.same(watch.set({ isMuted: false }).elapse(900, NODE_OUTAGE).messages, ['610 new node w1']);
});

t.test('the list of problems is bounded, and no change is left out', async (t) => {
  const alerts = Array.from({ length: 2500 }, (_, index) => alert('nodeLost', `w${index}`));
  const watch = new Watch().elapse(100, ...alerts);

  // Problems beyond the limit of 2,000 share one more entry. A message has at most 500 changes.
  t.equal(watch.problems.length, MAX_PROBLEMS + 1);
  t.same(
    watch.messages.map((text) => text.split(', ').length),
    [500, 500, 500, 500, 1],
  );
});
