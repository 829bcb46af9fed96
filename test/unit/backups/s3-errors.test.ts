/** The errors that stores document, as the real SDK reads them from a server on loopback. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { S3Store } from '../../../src/backups/s3.ts';
import { describeRefusal } from '../../../src/backups/s3-errors.ts';
import { toPart } from '../../../src/backups/upload.ts';
import t from '../../support/exact-tap.ts';

const toXml = (code: string, message: string): string =>
  `<Error><Code>${code}</Code><Message>${message}</Message></Error>`;

t.test("an error has the store's words, and advice that fits them", async (t) => {
  let answer = { status: 200, body: '', aheadMs: 0 };
  const server = createServer((request, response) => {
    const date = new Date(Date.now() + answer.aheadMs).toUTCString();
    request
      .resume()
      .once('end', () => response.writeHead(answer.status, { date }).end(answer.body));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());

  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const address = { to: 's3://bucket', endpoint, region: 'us-east-1' };
  const store = new S3Store(
    address,
    { accessKeyId: 'a', secretAccessKey: 'b' },
    { maxAttempts: 1 },
  );
  t.teardown(() => store.close());

  for (const [status, code, words, message, aheadMs = 0] of [
    [
      400,
      'IllegalLocationConstraintException',
      'The af-south-1 location constraint is incompatible',
      /Set the region to af-south-1/,
    ],
    [
      403,
      'AccessDenied',
      'Cannot upload files, storage cap exceeded.',
      /storage cap exceeded.*Raise the quota/,
    ],
    [403, 'QuotaExceeded', '', /\(status 403 QuotaExceeded\)\. Raise the quota/],
    [401, 'Unauthorized', 'Unauthorized', /\(status 401 Unauthorized\)\. Check AWS_ACCESS_KEY_ID/],
    [403, 'ObjectLockedByBucketPolicy', 'The object is locked', /a lock rule/],
    [409, 'ObjectLockedByBucketPolicy', 'The object is locked', /a lock rule/],
    [403, 'InvalidObjectState', 'Not valid for its storage class', /Restore the object/],
    [503, 'SlowDown', 'Reduce your rate', /status 503 SlowDown: Reduce your rate/],
    [403, 'AccessDenied', 'Access Denied', /Give the key that permission/],
    [403, 'AccessDenied', 'Access Denied', /Access Denied.*a clock is wrong/, 1_200_000],
    [403, 'AccessDenied', 'Date is too old', /^a clock is wrong/, 1_200_000],
    [403, 'AccessDenied', 'No right to arn:aws:s3:::b/date=1/key', /No right to/, 1_200_000],
  ] as const) {
    answer = { status, body: toXml(code, words), aheadMs };
    await t.rejects(store.put('key', toPart('data')), { message }, code);
  }
});

t.test('the refusal of a presigned URL quotes the store, but never the signature', async (t) => {
  const url = 'http://store/key?X-Amz-Date=20270105T120000Z&X-Amz-Signature=hidden';
  const body = toXml('AccessDenied', 'Request has expired');

  t.equal(describeRefusal(body), 'AccessDenied: Request has expired');
  t.notMatch(describeRefusal(toXml('Bad', `Cannot serve ${url}`)), /hidden/);
});
