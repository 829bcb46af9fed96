/** Large pages of logs on the connection of a worker. */
import { WorkerRequests } from '../../../../../src/manager/api/workers/requests.ts';
import { MAX_FRAME_BYTES, MAX_PAGE_BYTES } from '../../../../../src/protocol/log-frames.ts';
import type { LogRequest } from '../../../../../src/protocol/schemas/logs.ts';
import { encodeFrame } from '../../../../../src/shared/log-frames.ts';
import t from '../../../../support/exact-tap.ts';
import { ManualClock } from '../../../../support/manual-clock.ts';

const BYTES = Buffer.from([0xff, 0x0a, 0x00]);
const LOG = { from: 1, to: 4, output: '', outputSegments: [], outputBase64: null, finished: false };

function connect() {
  const clock = new ManualClock();
  const requests = new WorkerRequests(clock);
  const sent: { requestId: number; log: LogRequest }[] = [];
  const socket = { send: (text: string) => void sent.push(JSON.parse(text)), close() {} };
  requests.opened('w1', socket);

  const request = { taskId: 't', epoch: 1, from: 1, waitMs: 0, maxBytes: MAX_PAGE_BYTES };
  const ask = (signal = new AbortController().signal) => requests.log('w1', request, signal);
  const listLarge = () => sent.map(({ log }) => log.maxBytes !== undefined);
  return { clock, requests, socket, ask, listLarge };
}

t.test('a connection carries one large page at a time, even if its reader has left', async (t) => {
  const { requests, socket, ask, listLarge } = connect();
  const reader = new AbortController();
  void ask(reader.signal);
  reader.abort();
  void ask();

  t.ok(requests.onFrame(socket, encodeFrame({ responseTo: 1, log: LOG }, BYTES)));
  void ask();
  t.strictSame(listLarge(), [true, false, true]);
});

t.test('an older worker responds with a usual page', async (t) => {
  const { requests, socket, ask, listLarge } = connect();
  const response = ask();
  requests.onResponse(socket, 1, { ...LOG, output: 'abc' });
  t.strictSame(await response, { ...LOG, output: 'abc' });

  void ask();
  t.strictSame(listLarge(), [true, true]);
});

t.test('one stream can fill a whole large page', async (t) => {
  const { requests, socket, ask } = connect();
  const response = ask();
  const outputBytes = Buffer.alloc(MAX_PAGE_BYTES);
  const log = { ...LOG, to: 1 + MAX_PAGE_BYTES, outputSegments: [0, MAX_PAGE_BYTES] };

  t.ok(requests.onFrame(socket, encodeFrame({ responseTo: 1, log }, outputBytes)));
  t.not(await response, 'silent');
});

t.test('no reader skips output because a large page is slow', async (t) => {
  const { clock, requests, socket, ask } = connect();
  const responses = Promise.all([ask(), ask()]);
  await clock.advance(10_000);

  requests.onFrame(socket, encodeFrame({ responseTo: 1, log: LOG }, BYTES));
  requests.onResponse(socket, 2, LOG);
  t.strictSame(await responses, [{ ...LOG, outputBytes: BYTES }, LOG]);
});

t.test('any other binary message is refused', async (t) => {
  const unasked = connect();
  t.notOk(unasked.requests.onFrame(unasked.socket, encodeFrame({ log: LOG }, BYTES)));

  for (const frame of [
    BYTES,
    Buffer.from('null\n'),
    encodeFrame({ responseTo: 2, log: LOG }, BYTES),
    encodeFrame({ responseTo: 1, log: null }, BYTES),
    encodeFrame({ responseTo: 1, log: { ...LOG, from: 'x' } }, BYTES),
    encodeFrame({ responseTo: 1, log: LOG }, Buffer.alloc(MAX_FRAME_BYTES)),
  ]) {
    const { requests, socket, ask } = connect();
    void ask();
    t.notOk(requests.onFrame(socket, frame));
  }
});
