/** The parts of a link between managers: frames, write batching and endpoints. */
import { connect, createServer } from 'node:net';
import * as fc from 'fast-check';
import { PeerConnection } from '../../../../src/manager/peers/connection.ts';
import { FrameReader, type FrameType, PREAMBLE } from '../../../../src/manager/peers/frames.ts';
import { parseEndpoint } from '../../../../src/shared/endpoint.ts';
import t from '../../../support/exact-tap.ts';
import { frame } from '../../../support/manager/process-helpers.ts';

const frames = fc.array(
  fc.tuple(
    fc.constantFrom<FrameType>('message', 'snapshotChunk', 'keepalive'),
    fc.uint8Array({ maxLength: 300 }),
  ),
  {
    minLength: 1,
    maxLength: 8,
  },
);
/** Feeds the pieces to a new reader, and returns its frames and its fault, if any. */
const read = (
  pieces: Uint8Array[],
  maxBytes = 1000,
): { received: [FrameType, Uint8Array][]; fault: string | null } => {
  const reader = new FrameReader(maxBytes);
  const received: [FrameType, Uint8Array][] = [];
  let fault: string | null = null;
  for (const piece of pieces)
    fault =
      reader.push(piece, (type, payload) => {
        received.push([type, payload]);
      }) ?? fault;
  return { received, fault };
};

t.test('frames: any chunking gives the same frames', async (t) => {
  await fc.assert(
    fc.property(frames, fc.array(fc.nat(2000)), (sent, cuts) => {
      const bytes = Buffer.concat([
        PREAMBLE,
        ...sent.map(([type, payload]) => frame(type, payload)),
      ]);
      const bounds = [
        0,
        ...cuts.map((cut) => cut % bytes.length).sort((x, y) => x - y),
        bytes.length,
      ];

      const { received, fault } = read(
        bounds.slice(1).map((end, i) => bytes.subarray(bounds[i], end)),
      );

      t.equal(fault, null);
      t.same(
        received.map(([type, payload]) => [type, [...payload]]),
        sent.map(([type, payload]) => [type, [...payload]]),
      );
      t.ok(
        received.every(([, payload]) => payload.buffer !== bytes.buffer),
        'no frame aliases the input buffer',
      );
    }),
    { numRuns: 200 },
  );
});

t.test('frames: nothing is delivered from a damaged byte on', async (t) => {
  await fc.assert(
    fc.property(frames, fc.nat(), fc.integer({ min: 1, max: 255 }), (sent, where, flip) => {
      const bytes = Buffer.concat([
        PREAMBLE,
        ...sent.map(([type, payload]) => frame(type, payload)),
      ]);
      const offset = where % bytes.length;
      bytes[offset] = (bytes[offset] as number) ^ flip;

      const { received, fault } = read([bytes]);
      // A damaged length may leave the reader waiting, but neither the damaged frame nor a later
      // one is delivered.
      t.ok(fault !== null || received.length < sent.length);
      t.same(
        received.map(([type, payload]) => [type, [...payload]]),
        sent.slice(0, received.length).map(([type, payload]) => [type, [...payload]]),
      );
    }),
    { numRuns: 500 },
  );
});

t.test('frames: an oversized frame, another protocol and another version are faults', async (t) => {
  const headerBytes = 9;

  const huge = Buffer.concat([PREAMBLE, frame('message', new Uint8Array(1001))]);
  t.same(
    read([huge.subarray(0, PREAMBLE.length + headerBytes)]),
    { received: [], fault: 'frameTooLarge' },
    'the header alone is enough',
  );
  t.equal(read([Buffer.from('GET / HTTP/1.1\r\n')]).fault, 'badMagic');

  // The preamble is the seven letters QUORATE, and one byte for the version.
  t.equal(read([Buffer.concat([PREAMBLE.subarray(0, 7), Uint8Array.of(9)])]).fault, 'version');
});

const endOfIteration = (): Promise<void> =>
  new Promise((done) => {
    setImmediate(done);
  });

t.test(
  'written data is sent once: at the end of the iteration, or immediately on flush',
  async (t) => {
    const listener = createServer((socket) => socket.on('data', () => {}).on('error', () => {}));
    await new Promise<void>((done) => {
      listener.listen(0, '127.0.0.1', done);
    });
    const socket = connect((listener.address() as { port: number }).port, '127.0.0.1');
    await new Promise<void>((done) => {
      socket.once('connect', done);
    });
    const connection = new PeerConnection(socket, {
      frame: () => {},
      fault: () => {},
      closed: () => {},
    });

    connection.write('keepalive');
    t.equal(socket.bytesWritten, 0, 'not yet: more may come');

    connection.flush();
    const flushed = socket.bytesWritten;
    t.ok(flushed > 0, 'before the iteration ends');
    await endOfIteration();
    t.equal(socket.bytesWritten, flushed, 'it is not sent again');

    connection.write('keepalive');
    await endOfIteration();
    t.ok(socket.bytesWritten > flushed, 'at the end of the iteration');

    connection.close('done');
    await new Promise((done) => {
      listener.close(done);
    });
  },
);

t.test('endpoints are parsed, and invalid ones are rejected', async (t) => {
  t.same(parseEndpoint('127.0.0.1:7201'), { host: '127.0.0.1', port: 7201 });
  t.same(parseEndpoint('[::1]:7201'), { host: '::1', port: 7201 });
  t.same(parseEndpoint('manager-1.example:0'), { host: 'manager-1.example', port: 0 });
  for (const wrong of ['', 'a', 'a:', ':1', 'a:b', 'a:65536', '::1:5', 'http://a:1', 'a b:1'])
    t.equal(parseEndpoint(wrong), null, wrong);
});
