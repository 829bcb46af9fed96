// biome-ignore-all lint/suspicious/noTemplateCurlyInString: references of a service

/** How a worker fills references, such as `${secrets.A}`, into the variables and files of a run. */

import type { RunConfig } from '../../../../src/model/service.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import { NO_ATTEMPT_RESOURCES } from '../../../../src/worker/resources/attempt-resources.ts';
import {
  POSITIONS_VARIABLE,
  recoverSecrets,
  resolveRun,
} from '../../../../src/worker/resources/resolve-run.ts';
import t from '../../../support/exact-tap.ts';

/** The value of A looks like references and a replacement pattern, which must all stay as text. */
const secretValues = { 'shop:A': "${secrets.b.c}${files.dir}$&'😀", 'shop:b.c': 'b'.repeat(1000) };

function resolve(env: Record<string, string>, config: RunConfig = {}) {
  const assignment: Partial<Assignment> = { application: 'shop', secretValues, config };
  return resolveRun(
    { env, argv: ['${secrets.A}'] },
    assignment as Assignment,
    NO_ATTEMPT_RESOURCES,
    '/f',
  );
}

t.test(
  'a value that was filled in is not expanded again, and no command line gets a secret',
  async (t) => {
    const references = { 'services.db.sql': '${secrets.A}' };
    t.same(resolve({ X: '${files.dir} ${secrets.A} ${services.db.sql}' }, { references }).run, {
      env: { X: `/f ${secretValues['shop:A']} \${secrets.A}` },
      argv: ['${secrets.A}'],
    });
  },
);

t.test('the values can be read back from variables and files', async (t) => {
  const config = { files: [{ target: '/c', content: 'ü${secrets.A}${secrets.b.c}!' }] };
  const { run, files, positions } = resolve({ X: '${files.dir}/${secrets.A.url}' }, config);
  t.match(run.env['X'], /^\/f\/[\w.%]+$/);

  // `positions` records where each secret was filled in.
  const contents = new Map(files.map(({ target, content }) => [target, content]));
  t.same(
    recoverSecrets({ ...run.env, [POSITIONS_VARIABLE]: positions as string }, contents),
    secretValues,
  );
});

t.test('references cannot multiply a value without limit', async (t) => {
  t.throws(() => resolve({ X: '${secrets.b.c}'.repeat(9000) }), { message: /add over/ });
});

t.test('a value that a handler has put into a URL is masked', async (t) => {
  const mask = new SecretMask({ PASSWORD: 'p@ss/word!', BROKEN: 'half\ud83d' });
  t.equal(
    mask.text('db://a:p%40ss%2Fword!@b db://a:p%40ss%2Fword%21@b'),
    'db://a:***@b db://a:***@b',
  );
});
