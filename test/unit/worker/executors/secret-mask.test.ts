/**
 * The rules of docs/guides/worker.md#masking-of-secrets, each where it alone decides.
 * secret-mask-places.test.ts checks that the mask is applied to everything that leaves a worker.
 */
import * as fc from 'fast-check';
import type { SerializedError } from '../../../../src/model/task.ts';
import { createOutcome } from '../../../../src/worker/executors/executor.ts';
import { WorkerOutput } from '../../../../src/worker/executors/handler/processes/worker-output.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import t from '../../../support/exact-tap.ts';

const LONG = 'hunter2-hunter2';

const maskOf = (value: string, name = 'KEY'): SecretMask => new SecretMask({ [name]: value });

/**
 * The model of a stream. It reads the text from left to right, and replaces the longest secret at
 * each position. While more may follow, it stops where the rest could still become a secret.
 */
function maskByModel(secrets: readonly string[], text: string, mayContinue: boolean): string {
  if (text === '') return '';
  const mayBecomeSecret = secrets.some((secret) => secret !== text && secret.startsWith(text));
  if (mayContinue && mayBecomeSecret) return '';

  const lengths = secrets.filter((secret) => text.startsWith(secret)).map(({ length }) => length);
  const [shown, length] = lengths.length > 0 ? ['***', Math.max(...lengths)] : [text.charAt(0), 1];
  return shown + maskByModel(secrets, text.slice(length), mayContinue);
}

t.test('after each chunk, a stream has passed on all that cannot belong to a secret', async (t) => {
  // With two letters, secrets often overlap, repeat themselves, and begin with each other.
  const word = (minLength: number, maxLength: number) =>
    fc.string({ unit: fc.constantFrom('a', 'b'), minLength, maxLength });
  const secretLists = fc.array(word(4, 7), { minLength: 1, maxLength: 3 });

  const agreesWithModel = fc.property(secretLists, fc.array(word(0, 9)), (secrets, chunks) => {
    const stream = new SecretMask(Object.fromEntries(secrets.entries())).stream();
    let written = '';
    let shown = '';
    for (const chunk of chunks) {
      written += chunk;
      shown += Buffer.from(stream.write(Buffer.from(chunk)));
      if (shown !== maskByModel(secrets, written, true)) return false;
    }
    return shown + Buffer.from(stream.end()) === maskByModel(secrets, written, false);
  });
  await t.resolves(fc.assert(agreesWithModel, { seed: 1, numRuns: 500 }));
});

t.test('a chunk may end within a character, and other bytes stay as they are', async (t) => {
  const bytes = Buffer.concat([Buffer.of(0xff), Buffer.from('ä pässwörd ö')]);
  const stream = maskOf('pässwörd').stream();

  const chunks = [...bytes.keys()].map((at) => stream.write(bytes.subarray(at, at + 1)));
  t.same(
    Buffer.concat([...chunks, stream.end()]),
    Buffer.concat([Buffer.of(0xff), Buffer.from('ä *** ö')]),
  );
});

t.test('a secret is masked from 4 characters on, and forbidden in data from 12 on', async (t) => {
  const judge = (length: number) => {
    const secret = LONG.slice(0, length);
    const mask = maskOf(secret);
    return { text: mask.text(secret), leak: mask.findLeak(secret), isEmpty: mask.isEmpty };
  };

  t.same(judge(3), { text: 'hun', leak: null, isEmpty: true });
  t.same(judge(4), { text: '***', leak: null, isEmpty: false });
  t.same(judge(11), { text: '***', leak: null, isEmpty: false });
  t.same(judge(12), { text: '***', leak: 'KEY', isEmpty: false });
});

const PEM = '-----BEGIN KEY-----\n  the first line\r\nthe second line\n-----END KEY-----';
const ACCOUNT = { project: 'a-public-project', scopes: ['mail'], token: ' a-nested-token ' };
const ACCOUNT_FILE = JSON.stringify(ACCOUNT, null, 2);
const QUOTED = 'say "open sesame"';

/** A `forbidden` text is masked, and fails a result too. A `masked` text may be in a result. */
type Treatment = 'forbidden' | 'masked' | 'public';

const FORMS: [title: string, secret: string, text: string, expected: Treatment, name?: string][] = [
  ['a secret without its surrounding spaces', ` ${LONG}\n`, LONG, 'forbidden'],
  ['a secret within a JSON string', QUOTED, 'say \\"open sesame\\"', 'forbidden'],
  ['one line of a key', PEM, 'the first line', 'forbidden'],
  ['the heading of a key', PEM, '-----BEGIN KEY-----', 'public'],
  ['the password of a URL', `amqp://app:${LONG}@mq`, LONG, 'forbidden'],
  ['the password of a URL without a user', `redis://:${LONG}@cache`, LONG, 'forbidden'],
  ['the user of a URL', `amqp://a-long-user-name:${LONG}@mq`, 'a-long-user-name', 'public'],
  ['a JSON secret in compact form', ACCOUNT_FILE, JSON.stringify(ACCOUNT), 'forbidden'],
  ['a confidential field', ACCOUNT_FILE, 'a-nested-token', 'forbidden'],
  ['a confidential field in a list', `\n[{"apiKey":"${LONG}"}]`, LONG, 'forbidden'],
  ['a field beside a key that is a number', `{"key":7,"pwd":"${LONG}"}`, LONG, 'forbidden'],
  ['another field', ACCOUNT_FILE, 'a-public-project', 'public'],
  ['a line of a JSON secret', ACCOUNT_FILE, '"project": "a-public-project",', 'masked'],
  ['a line that only opens a list', ACCOUNT_FILE, '"scopes": [', 'public'],
  ['a line of a secret that only begins like JSON', `[default]\n${LONG}`, LONG, 'forbidden'],
  ['the number that a secret would be in JSON', '1e15', '1000000000000000', 'public'],
  ['what encodeURIComponent makes of a secret', 'open (sesame)', 'open%20(sesame)', 'masked'],
  ["a worker's secret in a URL", 'open (sesame)', 'open%20%28sesame%29', 'masked'],
  ['a stored secret in a URL', 'open (sesame)', 'open%20%28sesame%29', 'forbidden', 'shop:KEY'],
  ['a secret that no URL can hold', `${LONG}\n\ud800`, LONG, 'forbidden'],
];

t.test('the forms and parts of a secret', async (t) => {
  for (const [title, secret, text, expected, name = 'KEY'] of FORMS) {
    const mask = maskOf(secret, name);
    t.same(
      { text: mask.text(text), leak: mask.findLeak(text) },
      { text: expected === 'public' ? text : '***', leak: expected === 'forbidden' ? name : null },
      `${title} is ${expected}`,
    );
  }
});

t.test('a secret is found in JSON that is nested in a JSON string', async (t) => {
  const result = JSON.stringify({ body: JSON.stringify({ password: QUOTED }) });
  t.equal(maskOf(QUOTED).findLeak(result), 'KEY');
});

t.test('a process is told the texts that its data must not contain', async (t) => {
  t.same(new SecretMask({ LONG, SHORT: 'postgres' }).forbiddenTexts, [LONG]);
});

t.test('the beginning of a secret is masked only where a message may have been cut', async (t) => {
  const maskEnd = (end: string, length: number) => maskOf(LONG).text(end.padStart(length)).trim();

  t.equal(maskEnd('hunt', 999), 'hunt', 'no message is cut this early');
  t.equal(maskEnd('hunt', 1000), '***');
  t.equal(maskEnd('hun', 1000), 'hun', 'three characters can be a coincidence');
  t.equal(maskEnd('hunt...', 1000), '***...');
  t.equal(maskEnd('hunt...', 999), 'hunt...');
  t.equal(maskEnd('hunt and more', 1000), 'hunt and more');
  t.equal(maskOf('wait...').text('wait...'), '***', 'the dots of a short text can be in a secret');
});

const ERROR: SerializedError = { name: 'Error', message: '', code: null };

function maskError(fields: Partial<SerializedError>): SerializedError | undefined {
  const mask = new SecretMask({ LONG, ELEVEN: 'eleven-char', TWELVE: 'twelve-chars' });
  return mask.error({ error: null, errors: [{ ...ERROR, ...fields }] }).errors[0];
}

t.test('every part of an error is masked', async (t) => {
  const createError = (text: string): SerializedError => ({
    name: text,
    code: text,
    message: `wrong password ${text}`,
    status: 401,
    details: JSON.stringify({ fields: { command: `login ${text}`, tries: 2 } }),
    frames: [
      { functionName: `login ${text}`, file: `/${text}.js`, line: 1, column: 2, isUser: true },
    ],
    members: [{ ...ERROR, message: text }],
  });

  t.same(maskOf(LONG).error({ error: LONG, errors: [createError(LONG)] }), {
    error: '***',
    errors: [createError('***')],
  });
  t.same(maskOf(LONG).error({ error: null, errors: [ERROR] }), { error: null, errors: [ERROR] });
});

t.test('a short secret stays in the parts of an error that programs compare', async (t) => {
  const fields = { name: 'eleven-char', code: 'eleven-char', details: '{ "user": "eleven-char" }' };
  t.same(maskError(fields), { ...ERROR, ...fields });

  const maskDetails = (value: unknown) => maskError({ details: JSON.stringify(value) })?.details;
  t.equal(maskDetails(['eleven-char', LONG, [LONG], null]), '["eleven-char","***",["***"],null]');
  t.equal(maskDetails(['twelve-chars']), '["***"]');
  t.equal(maskDetails([`a ${LONG}`]), '["a ***"]');
});

t.test('details that are not JSON are dropped only if they contain a secret', async (t) => {
  t.equal(maskError({ details: `{"cut":"${LONG}` })?.details, '{}');
  t.equal(maskError({ details: '{"cut":"harmless' })?.details, '{"cut":"harmless');
});

t.test('an outcome keeps everything except for the secrets in its error', async (t) => {
  const postponed = (error: string) => ({
    ...createOutcome('released', { error, payload: '"harmless"', exitCode: 75 }),
    bytes: 300,
    postpone: { delay: 5, queue: false },
  });
  t.same(maskOf(LONG).outcome(postponed(LONG)), postponed('***'));
});

t.test('a result with a secret is dropped, and its task is not retried', async (t) => {
  const { state, result } = maskOf(LONG).outcome(createOutcome('succeeded', { payload: LONG }));
  t.equal(state, 'failed');
  t.match(result, { payload: undefined, nonRetryable: true, errors: [{ code: 'secretInResult' }] });
});

t.test('the output of a process hides every secret that the process has received', async (t) => {
  const shown = { stdout: '', stderr: '' };
  const output = new WorkerOutput((stream, text) => {
    shown[stream] += text;
  });
  const write = (stream: keyof typeof shown, text: string) =>
    output.write(stream, Buffer.from(text));

  output.addSecrets({ KEY: 'old-value' });
  write('stdout', 'a old-');
  output.addSecrets({ KEY: 'new-value' });
  write('stderr', 'new-value old');
  write('stdout', 'value b');
  t.same(shown, { stdout: 'a *** b', stderr: '*** ' });

  output.end();
  t.equal(shown.stderr, '*** old');
});

t.test('a task with known secrets does not interrupt the masking of a process', async (t) => {
  let shown = '';
  const output = new WorkerOutput((_, text) => {
    shown += text;
  });
  const secrets = { USER: 'admin', PASSWORD: 'admin-password' };

  output.addSecrets(secrets);
  output.write('stdout', Buffer.from('admin-pass'));
  output.addSecrets(secrets);
  output.write('stdout', Buffer.from('word'));
  t.equal(shown, '***');
});

t.test('a secret in base64 is masked, whatever precedes and follows it', async (t) => {
  const secret = 'pä??word>>>~~~1';
  for (const encoding of ['base64', 'base64url'] as const)
    for (const before of ['', 'a:', 'ab:', 'abc:'])
      for (const after of ['', '\n', '"}']) {
        const masked = maskOf(secret).text(Buffer.from(before + secret + after).toString(encoding));
        t.match(masked, /^.{0,6}\*{3}.{0,6}$/, `${encoding}: ${JSON.stringify([before, after])}`);
      }

  const header = `Basic ${btoa(`app:${LONG}`)}`;
  t.match(maskOf(`https://app:${LONG}@example.com`).text(header), /^Basic YXBwOm\*{3}.{0,4}$/);

  const key = LONG.repeat(6);
  t.equal(maskOf(key).text(btoa(key).replace(/.{76}/g, '$&\n')), '***', 'broken into lines');
  t.equal(maskOf('eleven-char').text(btoa('eleven-char')), btoa('eleven-char'), 'too short');
  t.equal(maskOf(LONG).findLeak(JSON.stringify(btoa(LONG))), null, 'a result stays as it is');
});

t.test(
  'base64 is masked wherever its lines break, and however it is cut into chunks',
  async (t) => {
    const mask = maskOf(LONG);
    const failures: unknown[] = [];
    for (const [width, lineEnd] of [
      [76, '\n'],
      [64, '\n'],
      [76, '\r\n'],
      [76, '\n      '],
      [60, '\r\n\t'],
      [76, '\\n'],
      [64, '\\r\\n'],
      [76, '\\\\r\\\\n    '],
    ] as const)
      for (let before = 0; before < 120; before++)
        for (const chunkSize of [1, 7, 1000]) {
          const wrap = (text: string) =>
            text.replace(new RegExp(`.{${width}}`, 'g'), `$&${lineEnd}`);
          const encoded = btoa(`${'x'.repeat(before)}${LONG}${'y'.repeat(70)}`);
          const bytes = Buffer.from(wrap(encoded));

          const stream = mask.stream();
          const chunks: Uint8Array[] = [];
          for (let from = 0; from < bytes.length; from += chunkSize)
            chunks.push(stream.write(bytes.subarray(from, from + chunkSize)));
          const parts = Buffer.concat([...chunks, stream.end()])
            .toString()
            .split('***');

          const [head = '', tail = ''] = parts;
          const keepsRest = wrap(encoded).startsWith(head) && wrap(encoded).endsWith(tail);
          const isExact = parts.join('***').replaceAll(lineEnd, '') === mask.text(encoded);
          if (parts.length !== 2 || !keepsRest || !isExact)
            failures.push([width, lineEnd, before, chunkSize]);
        }
    t.same(failures, []);
  },
);

t.test('wrapped base64url is masked too', async (t) => {
  const encoded = Buffer.from('~'.repeat(51) + LONG).toString('base64url');
  t.match(encoded.slice(16, 76), /-/);
  t.match(maskOf(LONG).text(encoded.replace(/.{76}/, '$&\n')), /^(fn5-){17}\*{3}.{0,3}$/);
});

t.test('an ordinary line is not held back for the next line', async (t) => {
  const line = 'a line that ends like the beginning of the secret: hunter2\n';
  t.equal(Buffer.from(maskOf(LONG).stream().write(Buffer.from(line))).toString(), line);
});

t.test('a key with long lines is masked as a whole, and line by line', async (t) => {
  const lines = ['A'.repeat(64), 'B'.repeat(64), 'CCCC=='];
  const key = `-----BEGIN KEY-----\n${lines.join('\n')}\n-----END KEY-----`;
  t.equal(maskOf(key).text(`${key}\n`), '***\n');
  t.equal(maskOf(key).text(JSON.stringify(key)), '"***"');
  t.equal(maskOf(key).text(`${lines[0]}\nnext`), '***\nnext');
  t.equal(
    maskOf(LONG)
      .field(btoa('x'.repeat(51) + LONG).replace(/.{76}/, '$&\n'))
      .slice(-3),
    '***',
  );
});
