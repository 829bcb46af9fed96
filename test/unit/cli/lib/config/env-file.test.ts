import { parseDotEnv, parseEnvFile } from '../../../../../src/cli/lib/config/env-file.ts';
import t from '../../../../support/exact-tap.ts';

const LAPTOP = { DB_HOST: 'localhost', USER: 'ann', PORT: '3000' };

t.test('a # after a space or tab begins a comment, and any other # stays', async (t) => {
  for (const [text, expected] of Object.entries({
    'V= # ask the team lead': '',
    'V=\t# ask the team lead': '',
    "V: # it's in the vault": '',
    'V=a\t# note': 'a',
    'V=ab#cd': 'ab#cd',
    'V=#fff': '#fff',
    'V= "# a" # note': '# a',
  }))
    for (const parse of [parseEnvFile, parseDotEnv])
      t.strictSame(parse(`${text}\nNEXT=1`, {}), { V: expected, NEXT: '1' }, text);
});

t.test("an env file's own lines win, whether they come earlier or later", async (t) => {
  const url = 'DB_URL=pg://$USER@${DB_HOST}/shop';
  const own = 'DB_HOST=db.example\nUSER=shop';

  for (const text of [`${own}\n${url}`, `${url}\n${own}`])
    t.equal(parseEnvFile(text, LAPTOP)['DB_URL'], 'pg://shop@db.example/shop');
  t.equal(parseEnvFile(url, LAPTOP)['DB_URL'], 'pg://ann@localhost/shop', 'without such lines');
});

t.test("the service's earlier files win too, unless a line asks for its own name", async (t) => {
  const earlierFiles = { DB_HOST: 'db.example', PORT: '80', USER: 'shop' };

  t.strictSame(parseEnvFile('A=${DB_HOST}\nPORT=${PORT:-1}\nUSER', LAPTOP, { earlierFiles }), {
    A: 'db.example',
    PORT: '3000',
    USER: 'ann',
  });
});

t.test('in .env, the shell wins', async (t) => {
  t.equal(parseDotEnv('DB_HOST=db.example\nA=${DB_HOST}', LAPTOP)['A'], 'localhost');
});

t.test('lines that refer to each other are read from top to bottom', async (t) => {
  const text = 'URL=$DB_HOST\nOLD=${PATH}\nBIN=/app:$OLD\nPATH=${BIN}\nDB_HOST=db.example';
  t.strictSame(parseEnvFile(text, { ...LAPTOP, PATH: '/bin' }), {
    URL: 'db.example',
    OLD: '/bin',
    BIN: '/app:/bin',
    PATH: '/app:/bin',
    DB_HOST: 'db.example',
  });
});

t.test(
  'a circle without a value from outside is refused, and so is a bad later line',
  async (t) => {
    t.throws(() => parseEnvFile('Q="a\nb"\nA=$B\nB=$A', LAPTOP), { message: /^line 3: .*not set/ });
    t.throws(() => parseEnvFile('A=$PORT\nPORT=$B', LAPTOP), { message: /^line 2: .*not set/ });
  },
);

t.test('single quotes keep each $', async (t) => {
  t.strictSame(parseEnvFile("V='$$ $USER ${ $'", LAPTOP), { V: '$$ $USER ${ $' });
});
