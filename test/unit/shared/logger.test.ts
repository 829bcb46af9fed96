import { Writable } from 'node:stream';
import {
  type ExternalLogger,
  type Logger,
  stderrLogger,
  toLogger,
} from '../../../src/shared/logger.ts';
import t from '../../support/exact-tap.ts';

/** A stream that fails while `state.full` is set. */
function createStream() {
  const lines: string[] = [];
  const state = { full: false };
  const stream = new Writable({
    autoDestroy: false,
    write(chunk, _encoding, done) {
      if (state.full) return done(Object.assign(new Error('no space left'), { code: 'ENOSPC' }));
      lines.push(String(chunk));
      done();
    },
  });
  return { lines, state, stream };
}

const settled = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

t.test(
  'a failed log write is counted, is not fatal, and is reported when writing works again',
  async (t) => {
    const { lines, state, stream } = createStream();
    // As with stdout and stderr, a failed write does not end the stream.
    stream.on('error', () => {
      (stream as unknown as { _undestroy(): void })._undestroy();
    });
    const logger = stderrLogger('info', { manager: 1 }, stream);
    logger.log('info', 'one');

    state.full = true;
    for (const word of ['two', 'three', 'four']) {
      logger.child({ part: 'x' }).log('warn', word);
      await settled();
    }

    state.full = false;
    logger.log('info', 'five');
    await settled();
    const records = lines.map((line) => JSON.parse(line) as Record<string, unknown>);
    t.match(records, [
      { message: 'one', manager: 1 },
      { message: 'five' },
      { level: 'warn', message: /dropped/, dropped: 3 },
    ]);
    t.equal(records.length, 3);

    logger.log('info', 'six');
    await settled();
    t.match(JSON.parse(lines.at(-1) as string), { message: 'six' }, 'it is reported only once');
  },
);

t.test('a record is one line of JSON with each field once, whatever the values are', async (t) => {
  const { lines, stream } = createStream();
  const logger = stderrLogger('info', { node: 'a' }, stream);
  const cycle: Record<string, unknown> = {};
  cycle['self'] = cycle;

  logger.log('debug', 'hidden');
  logger.log('warn', '100%s\n', { node: 'b', big: 1n, cycle });
  t.same(
    lines.map((line) => line.replace(/\d{4}-[\d-]+T[\d:.]+Z/, 'TIME')),
    [
      '{"level":"warn","time":"TIME","node":"b","big":1,"cycle":{"self":"[Circular]"},"message":"100%s\\n"}\n',
    ],
  );
});

t.test('a terminal gets text, with a stack on lines of its own', async (t) => {
  const { lines, stream } = createStream();
  const logger = stderrLogger('info', { nodeId: 'n1' }, Object.assign(stream, { isTTY: true }));
  logger.log('warn', 'a handler failed', { error: 'Error: \u001b[2Jno\n    at f', held: [1] });
  t.strictSame(
    lines.map((line) => line.replace(/^[\d:]{8} /, '')),
    ['warn  a handler failed  nodeId=n1 held=[1]\n  Error: ?[2Jno\n      at f\n'],
  );
});

t.test('a logger that throws or rejects loses its records, and is reported once', async (t) => {
  const fail = (): never => {
    throw new Error('the stream is closed');
  };
  const reject = async () => fail();
  const loggers: Record<string, Logger | ExternalLogger> = {
    'like console': { info: fail, warn: fail, error: fail },
    'like pino': { info: fail, warn: fail, error: fail, child: fail },
    'like NestJS': { log: reject, warn: reject, error: reject },
    'with async methods': { info: reject, warn: reject, error: reject },
    'with our interface': { log: fail, child: fail },
  };

  for (const [name, given] of Object.entries(loggers)) {
    const { lines, stream } = createStream();
    const logger = toLogger(given, stream);
    logger.child({ nodeId: 'w1' }).log('warn', 'first');
    logger.log('info', 'second');
    await settled();
    t.match(lines, [/the stream is closed.*the logger has thrown an error/], name);
  }
});
