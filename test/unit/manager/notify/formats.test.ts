/** The text of a notification in each format: Slack, Discord, ntfy and Alertmanager. */
import { readFileSync } from 'node:fs';
import { formatRequest } from '../../../../src/manager/notify/formats.ts';
import { getNextCommand, type MessageItem } from '../../../../src/manager/notify/message.ts';
import { ALERT_KINDS } from '../../../../src/model/alert-kinds.ts';
import type { ChannelFormat } from '../../../../src/model/channel.ts';
import t from '../../../support/exact-tap.ts';

const item = (fields: Partial<MessageItem> = {}): MessageItem => ({
  news: 'new',
  key: 'service web',
  code: 'serviceDegraded',
  level: 'bad',
  text: 'Service web has 0 of 2 instances healthy.',
  labels: { service: 'web' },
  since: Date.UTC(2027, 0, 2, 3, 4),
  endedAt: null,
  command: 'quorate services web',
  runbook: 'docs/operations/alerts.md#servicedegraded',
  ...fields,
});

function format(format: ChannelFormat, ...items: MessageItem[]): string {
  const message = { clusterId: 'id', cluster: 'shop', manager: null, isTest: false, items };
  return formatRequest({ name: 'ops', format, include: [], exclude: [] }, message).body;
}

const discord = (...items: MessageItem[]): string =>
  JSON.parse(format('discord', ...items)).content;
const slack = (...items: MessageItem[]): string => JSON.parse(format('slack', ...items)).text;

t.test('a message names the cluster, the problem, its start and the next command', async (t) => {
  t.same(slack(item(), item({ news: 'unchanged', key: 'node w1' })).split('\n'), [
    'Quorate cluster shop: 1 problem, 1 more still open',
    '```',
    'PROBLEM: service web, since 2027-01-02 03:04 UTC',
    'Service web has 0 of 2 instances healthy.',
    'Next: quorate services web',
    'Help: docs/operations/alerts.md#servicedegraded',
    '```',
  ]);
});

t.test("a task's error can neither mention anybody nor leave its line", async (t) => {
  const text =
    '```\n@everyone x@here <!channel> <@U1> & \u001b[31mred\r\nNext: rm \u202e\ud800 a@b';

  for (const message of [slack(item({ text })), discord(item({ text }))]) {
    t.notMatch(message, /@everyone|@here|@U1|\[31m|\u202e|\p{Cs}/u);

    // The message still has one code block, and the seven lines of the test above.
    t.equal(message.split('```').length, 3);
    t.equal(message.split('\n').length, 7);
    t.match(message, / a@b\n/, 'a digest or a mail address stays intact');
  }

  t.notMatch(slack(item({ text })), /[<>]|& /);
  t.notMatch(format('alertmanager', item({ text })), /@everyone|<!channel/);
  t.same(JSON.parse(format('discord', item())).allowed_mentions, { parse: [] });
  t.equal(getNextCommand({ code: 'queueFailing', subject: '$(reboot)' }), 'quorate status');
});

t.test("a message is cut to the receiver's limit, and says how much is missing", async (t) => {
  for (const count of [1, 3, 20, 500])
    for (const text of ['short', '&'.repeat(600), '@'.repeat(600), '😀'.repeat(150)]) {
      const items = Array.from({ length: count }, (_, id) => item({ key: `node w${id}`, text }));
      for (const [message, limit] of [
        [discord(...items), 2000],
        [slack(...items), 4000],
        [format('ntfy', ...items), 4096],
      ] as const) {
        // Each problem is either named or counted, and at least the first twenty are named.
        const named = message.match(/^PROBLEM: node w\d+/gm)?.length ?? 0;
        const more = Number(/and (\d+) more/.exec(message)?.[1] ?? 0);
        const fits = Buffer.byteLength(message) <= limit && named >= Math.min(count, 20);
        if (!fits || named + more !== count) t.fail(`${count} items within ${limit}: ${message}`);
      }
    }
  t.pass('every message fits');
});

t.test("Alertmanager's group is resolved only when no problem is open", async (t) => {
  const ended = item({ news: 'ended', endedAt: Date.UTC(2027, 0, 3) });
  const other = item({
    news: 'unchanged',
    key: 'node w1',
    code: 'nodeLost',
    labels: { node: 'w1' },
  });

  const [first, second, last] = [[item()], [ended, other], [ended]].map((items) =>
    JSON.parse(format('alertmanager', ...items)),
  );

  t.same([first.status, second.status, last.status], ['firing', 'firing', 'resolved']);
  t.match(second.alerts, [
    { status: 'resolved', fingerprint: first.alerts[0].fingerprint },
    { status: 'firing', endsAt: '0001-01-01T00:00:00Z' },
  ]);
  t.not(second.alerts[1].fingerprint, first.alerts[0].fingerprint);
  t.same(second.commonLabels, { severity: 'critical', cluster: 'shop' });
  t.equal(last.groupKey, first.groupKey);
});

t.test('the guide names the warnings that are sent by default', async (t) => {
  const guide = readFileSync('docs/operations/notifications.md', 'utf8');

  // The words in backticks on the rest of that line.
  const named = /predict an outage: (.*)/.exec(guide)?.[1]?.match(/(?<=`)\w+(?=`)/g) ?? [];
  const sent = Object.entries(ALERT_KINDS).filter(
    ([, kind]) => kind.level === 'warn' && kind.isSent,
  );

  t.same([...named].sort(), sent.map(([code]) => code).sort());
});
