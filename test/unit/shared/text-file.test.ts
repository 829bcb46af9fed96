/** Each reader of users' files takes the same encodings, and refuses the same. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { readRecoveryKey } from '../../../src/cli/lib/access/recovery-key.ts';
import { DefinitionFile } from '../../../src/cli/lib/config/definition-file.ts';
import { readSettings } from '../../../src/cli/lib/config/file.ts';
import { ManifestSchema } from '../../../src/protocol/schemas/services.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { decodeTextStream, NotTextError, readTextFile } from '../../../src/shared/text-file.ts';
import { readCredentials } from '../../../src/terminal/token-file.ts';
import { Secrets } from '../../../src/worker/resources/secrets.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const folder = t.testdir();
const path = join(folder, 'saved');

const READABLE = {
  'UTF-8': (text: string) => Buffer.from(text),
  'UTF-8 with a mark': (text: string) => Buffer.from(`\ufeff${text}`),
  'UTF-16LE': (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le'),
  'UTF-16BE': (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
};
const REFUSED = {
  'Windows-1252': (text: string) => Buffer.from(text, 'latin1'),
  'UTF-16 without a mark': (text: string) => Buffer.from(text.replace('üß', 'uss'), 'utf16le'),
  'UTF-16 that is cut off': (text: string) => READABLE['UTF-16LE'](text).subarray(0, -1),
};

function readService(fields: string) {
  const manifest = join(folder, 'app.yaml');
  writeFileSync(manifest, `services: { a: { ${fields} } }`);
  const { content } = new DefinitionFile(manifest, { variables: {}, schema: ManifestSchema });
  return (content['services'] as { a: { env: { A: string }; files: [{ content: string }] } }).a;
}

async function readWorkerSecret() {
  const options = { clock: new ManualClock(), logger: silentLogger, onChange() {} };
  return (await Secrets.open(folder, options)).read(['saved'])?.['saved'];
}

async function readBytewise(bytes: Buffer): Promise<string> {
  const chunks = Readable.from([...bytes].map((byte) => Buffer.of(byte)));
  return (await Readable.from(decodeTextStream(chunks)).toArray()).join('');
}

const READERS: [name: string, text: string, read: () => Promise<unknown>][] = [
  ['a workflow', 'id: Grüße\r\n', async () => new DefinitionFile(path).content['id']],
  ['settings', 'a: Grüße\r\n', async () => (await readSettings(path, ['a']))?.get('a')?.texts[0]],
  ['an env file', 'A=Grüße\r\n', async () => readService('envFile: saved').env.A],
  ['a source', 'Grüße', async () => readService('files: [{ source: saved }]').files[0].content],
  ['a recovery key', 'Grüße\r\n', async () => readRecoveryKey(path)],
  ["a worker's secret", 'Grüße\r\n', readWorkerSecret],
];

for (const [name, text, read] of READERS)
  t.test(`${name} is read as it was typed, or is refused by name`, async (t) => {
    for (const [encoding, encode] of Object.entries(READABLE)) {
      writeFileSync(path, encode(text));
      t.equal(await read(), 'Grüße', encoding);
    }

    for (const [encoding, encode] of Object.entries(REFUSED)) {
      writeFileSync(path, encode(text));
      await t.rejects(read(), { message: /saved.*it is not text.*as UTF-8/ }, encoding);
    }
  });

t.test('a token that PowerShell has written with > is read', async (t) => {
  const token = `quorate_admin_0123abcd_abcdefgh_${'a'.repeat(40)}`;
  writeFileSync(path, READABLE['UTF-16LE'](`${token}\r\n`));

  t.strictSame(readCredentials(path), { token });
});

t.test('a stream may be split anywhere, even within its mark', async (t) => {
  for (const text of ['', 'a', 'Grüße 👋'])
    for (const [encoding, encode] of Object.entries(READABLE))
      t.equal(await readBytewise(encode(text)), text, encoding);

  for (const [encoding, encode] of Object.entries(REFUSED))
    await t.rejects(readBytewise(encode('Grüße')), new NotTextError(), encoding);
});

t.test('a file may have exactly as many bytes as the limit', async (t) => {
  writeFileSync(path, 'x'.repeat(100_000));

  t.equal(readTextFile(path, 100_000).length, 100_000);
  t.throws(() => readTextFile(path, 99_999), { message: /larger than the limit/ });
});
