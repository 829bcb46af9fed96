import { EventEmitter } from 'node:events';
import type { FastifyReply } from 'fastify';
import { LargeLogPages, MAX_LARGE_PAGES } from '../../../../../src/manager/api/http/log-pages.ts';
import { LOG_BYTES_HEADER, MAX_PAGE_BYTES } from '../../../../../src/protocol/log-frames.ts';
import t from '../../../../support/exact-tap.ts';

const MAX_BODY_BYTES = 32 << 20;

const ask = (bytes: unknown) =>
  ({
    request: { headers: { [LOG_BYTES_HEADER]: String(bytes) } },
    raw: new EventEmitter(),
  }) as unknown as FastifyReply;

t.test('only a few readers have a large page at once', async (t) => {
  const pages = new LargeLogPages(MAX_BODY_BYTES);
  const readers = Array.from({ length: MAX_LARGE_PAGES }, () => ask(1e9));
  for (const reader of readers) t.equal(pages.admit(reader), MAX_PAGE_BYTES);
  t.equal(pages.admit(ask(100_000)), undefined);

  readers[0]?.raw.emit('close');
  t.equal(pages.admit(ask(100_000)), 100_000);
});

t.test('a bad size gets a usual page', async (t) => {
  const pages = new LargeLogPages(MAX_BODY_BYTES);
  for (const bytes of [undefined, '', 'many', -1, 1, 100_000.5])
    t.equal(pages.admit(ask(bytes)), undefined);
});

t.test('no page is larger than --max-body-bytes allows for the message of a worker', async (t) => {
  t.equal(new LargeLogPages(MAX_PAGE_BYTES).admit(ask(1e9)), undefined);
});
