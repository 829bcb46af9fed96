import { getDefaultAutoSelectFamilyAttemptTimeout, Socket } from 'node:net';
import { HEARTBEAT } from '../../../../src/manager/notify/formats.ts';
import { createHttpSend } from '../../../../src/manager/notify/send.ts';
import t from '../../../support/exact-tap.ts';

// A connection on loopback cannot be made slow, so this test looks at what the socket is told.
t.test('a distant receiver gets more time to connect than Node.js allows by default', async (t) => {
  const { connect } = Socket.prototype;
  t.teardown(() => Object.assign(Socket.prototype, { connect }));

  const limits: number[] = [];
  Socket.prototype.connect = function (this: Socket, first: unknown) {
    const [options] = [first].flat() as { autoSelectFamilyAttemptTimeout?: number }[];
    limits.push(
      options?.autoSelectFamilyAttemptTimeout ?? getDefaultAutoSelectFamilyAttemptTimeout(),
    );
    process.nextTick(() => this.destroy(new Error('the test makes no connection')));
    return this;
  };

  for (const url of ['http://localhost/', 'https://localhost/']) {
    const { signal } = new AbortController();
    const sending = createHttpSend('test')({ url, authorization: null }, HEARTBEAT, signal);
    await t.rejects(sending, { message: 'the test makes no connection' });
  }

  t.same(limits, [2000, 2000]);
});
