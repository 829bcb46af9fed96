/** Large pages of logs, and empty logs, between real processes. */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { LOG_BYTES_HEADER, MAX_PAGE_BYTES, PAGE_BYTES } from '../../../src/protocol/log-frames.ts';
import type { LogPage } from '../../../src/protocol/schemas/logs.ts';
import { decodeFrame } from '../../../src/shared/log-frames.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(300_000);

t.test('logs on a cluster', async (t) => {
  const { client, local } = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    plainText: 'the test reads raw responses with fetch',
  });
  const written = randomBytes(3 << 20);
  // A page is cut short if its last bytes could be the beginning of a character.
  written[MAX_PAGE_BYTES] = 0;
  const file = join(temporary(t), 'output');
  writeFileSync(file, written, { mode: 0o644 });
  const run = ['sh', '-c', 'echo note >&2; cat "$0"', file];
  await client.submit({ id: 'large', run, logRetention: '1h' });
  const { epoch } = await client.waitFor('large');

  const fetchLog = (from: number, headers = {}) =>
    fetch(`${local.addresses[0]}/v1/tasks/large/log?epoch=${epoch}&from=${from}`, { headers });
  const wish = { [LOG_BYTES_HEADER]: String(MAX_PAGE_BYTES) };

  await t.test('a large log arrives exactly, with its streams and times', async (t) => {
    const streams = { stdout: [] as Buffer[], stderr: [] as Buffer[] };
    for await (const { stream, bytes, time } of client.logs('large', { timestamps: true })) {
      if (typeof time !== 'number') t.fail('a chunk has no time');
      streams[stream].push(bytes);
    }
    t.ok(Buffer.concat(streams.stdout).equals(written));
    t.equal(Buffer.concat(streams.stderr).toString(), 'note\n');
  });

  await t.test('a reader that asks for a large page gets raw bytes', async (t) => {
    const response = await fetchLog(1 << 20, wish);
    const frame = decodeFrame(Buffer.from(await response.arrayBuffer()));
    t.ok(frame !== null && frame.bytes.length > PAGE_BYTES && written.includes(frame.bytes));
  });

  await t.test('a large page can consist of stderr', async (t) => {
    await client.submit({ id: 'errors', run: ['sh', '-c', 'cat "$0" >&2', file] });
    const task = await client.waitFor('errors');

    const url = `${local.addresses[0]}/v1/tasks/errors/log?epoch=${task.epoch}&from=1`;
    const response = await fetch(url, { headers: wish });
    const frame = decodeFrame(Buffer.from(await response.arrayBuffer()));
    t.ok(frame?.bytes.equals(written.subarray(1, 1 + MAX_PAGE_BYTES)));
  });

  await t.test('other readers get usual pages, as does the first page of an attempt', async (t) => {
    for (const response of [await fetchLog(1 << 20), await fetchLog(0, wish)]) {
      const { from, next } = (await response.json()) as LogPage;
      t.ok(next !== null && next.from - from <= PAGE_BYTES);
    }
  });

  await t.test(
    'an element has an empty log only if none of its attempts has written',
    async (t) => {
      const script = `case $QUORATE_ARRAY_INDEX.$QUORATE_ATTEMPT in
      2.1) echo hi;;
      3.1) echo oops; exit 1;;
    esac`;
      const { id } = await client.submit({
        run: ['sh', '-c', script],
        array: { from: 1, to: 3 },
        maxAttempts: 2,
        backoff: { delay: '1ms' },
      });
      await client.waitFor(id);

      const elements = await client.workflows.listTasks(id);
      t.strictSame(
        elements.map(({ attempt, hasEmptyLog }) => [attempt, hasEmptyLog]),
        [
          [1, true],
          [1, undefined],
          [2, undefined],
        ],
      );
    },
  );
});
