/** Our formats beside the real programs: the JSON that Alertmanager sends, and a server of ntfy. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { formatRequest } from '../../../src/manager/notify/formats.ts';
import type { MessageItem } from '../../../src/manager/notify/message.ts';
import { createHttpSend } from '../../../src/manager/notify/send.ts';
import type { ChannelFormat } from '../../../src/model/channel.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { startReceiver } from '../../support/e2e/receiver.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

const needs = (program: string) => ({
  skip: spawnSync(program, ['--help']).error ? `${program} is not on the PATH` : false,
});

async function serve(t: Test, program: string, args: string[], healthUrl: string): Promise<void> {
  const child = spawn(program, args, { stdio: 'ignore' });
  const exited = once(child, 'exit');
  t.teardown(() => {
    child.kill('SIGKILL');
    return exited;
  });
  const isUp = () =>
    fetch(healthUrl).then(
      ({ ok }) => ok,
      () => false,
    );
  await waitFor(`${program} serves`, isUp, () => `exit code ${child.exitCode}`);
}

const SINCE = Date.now() - 60_000;
/** One alert of a message. By default, it announces the loss of `node`. */
const item = (node: string, fields: Partial<MessageItem> = {}): MessageItem => ({
  news: 'new',
  key: `node ${node}`,
  code: 'nodeLost',
  level: 'bad',
  text: `A node is lost: ${node}.`,
  labels: { node },
  since: SINCE,
  endedAt: null,
  command: `quorate nodes ${node}`,
  runbook: 'docs/operations/alerts.md#nodelost',
  ...fields,
});

const toRequest = (format: ChannelFormat, cluster: string, items: MessageItem[]) =>
  formatRequest(
    { name: 'ops', format, include: [], exclude: [] },
    { clusterId: cluster, cluster, manager: null, isTest: false, items },
  );

t.test(
  'for the same alerts, Alertmanager sends the same JSON',
  needs('prometheus-alertmanager'),
  async (t) => {
    const receiver = await startReceiver(t);
    const folder = temporary(t);
    const config = {
      route: {
        receiver: 'ops',
        group_by: ['cluster', 'incident', 'severity'],
        group_wait: '1s',
        group_interval: '1s',
      },
      receivers: [{ name: 'ops', webhook_configs: [{ url: receiver.url('/real') }] }],
    };
    writeFileSync(join(folder, 'config.yml'), JSON.stringify(config));

    const address = `127.0.0.1:${await freePort(new Set(), null)}`;
    const flags = [
      `--config.file=${join(folder, 'config.yml')}`,
      `--storage.path=${folder}`,
      `--web.listen-address=${address}`,
      '--cluster.listen-address=',
    ];
    await serve(t, 'prometheus-alertmanager', flags, `http://${address}/-/ready`);

    // Only the values of the fingerprints and Alertmanager's own address may differ.
    const normalize = (body: string) => {
      const { alerts, ...group } = JSON.parse(body, (key, value) => {
        if (key === 'fingerprint') return /^[0-9a-f]{16}$/.test(value);
        if (key === 'startsAt' || key === 'endsAt') return Date.parse(value);
        return key === 'externalURL' ? typeof value : value;
      });
      return {
        ...group,
        alerts: alerts.map((alert: object) => JSON.stringify(alert, sortKeys)).sort(),
      };
    };

    // Each step is one of our messages. Alertmanager gets its alerts, and must send the same JSON.
    const ended = { news: 'ended', endedAt: SINCE + 1000 } as const;
    const steps = [
      [item('w1'), item('w2')],
      [item('w3', { code: 'nodeDiskLow', level: 'warn' })],
      [item('w1', ended), item('w2', { news: 'unchanged' })],
      [item('w4', { incident: 2 })],
      [item('w2', ended)],
      [item('w4', { ...ended, incident: 2 })],
    ];
    for (const [step, items] of steps.entries()) {
      const ours = toRequest('alertmanager', 'shop', items);
      const alerts = JSON.parse(ours.body).alerts.map(
        ({ labels, annotations, startsAt, endsAt, status }: Record<string, unknown>) => ({
          labels,
          annotations,
          startsAt,
          ...(status === 'resolved' && { endsAt }),
        }),
      );
      const body = JSON.stringify(alerts);
      await fetch(`http://${address}/api/v2/alerts`, {
        method: 'POST',
        headers: ours.headers,
        body,
      });

      await waitFor(
        'the webhook',
        () => receiver.requests.length > step,
        () => body,
      );
      const real = receiver.requests[step];
      t.same(normalize(ours.body), normalize(real?.body ?? ''), `message ${step + 1}`);
      t.equal(ours.headers['content-type'], real?.headers['content-type']);
    }
  },
);

const sortKeys = (_key: string, value: unknown): unknown =>
  typeof value === 'object' && value !== null
    ? Object.fromEntries(Object.entries(value).sort())
    : value;

t.test(
  'ntfy shows a long message as text, with its title and priority',
  needs('ntfy'),
  async (t) => {
    const address = `127.0.0.1:${await freePort(new Set(), null)}`;
    await serve(t, 'ntfy', ['serve', '--listen-http', address], `http://${address}/v1/health`);

    const items = Array.from({ length: 400 }, (_, id) => item(`w${id}`, { text: 'Größe 😀' }));
    const request = toRequest('ntfy', 'Bücher', items);
    const target = { url: `http://${address}/ops`, authorization: null };
    const response = await createHttpSend('test')(target, request, AbortSignal.timeout(60_000));

    t.equal(response.status, 200);
    t.match(await (await fetch(`${target.url}/json?poll=1`)).json(), {
      title: 'Quorate cluster Bücher: 400 problems',
      priority: 4,
      message: request.body,
    });
  },
);
