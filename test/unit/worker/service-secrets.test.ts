// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are references of a service
/** A worker inside an instance finds the secrets that its node has given to that instance. */
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { SecretMask } from '../../../src/worker/executors/secret-mask.ts';
import { FILES_VARIABLE, toEnvironment } from '../../../src/worker/resources/attempt-resources.ts';
import { POSITIONS_VARIABLE, resolveRun } from '../../../src/worker/resources/resolve-run.ts';
import { createServiceMask } from '../../../src/worker/service-secrets.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

const secretValues = { 'shop:DB': 'in/the/database/url', 'shop:MAIL': 'in-a-configuration' };
const secrets = { ...secretValues, API: 'a-whole-variable', KEY: 'a-whole-file-ü' };
const ALL_VALUES = Object.values(secrets).join(' ');

/** Writes the files of an instance, and returns its environment. */
function prepareInstance(directory: string): NodeJS.ProcessEnv {
  const config = {
    secretEnv: { API_KEY: 'API' },
    files: [
      { target: '/key', secret: 'KEY' },
      { target: '/mail.ini', content: 'password = ${secrets.MAIL}' },
    ],
  };
  const assignment: Partial<Assignment> = { application: 'shop', secretValues, config };
  const resources = {
    devices: {},
    secrets,
    files: new Map([['/key', `${secrets.KEY}\n`]]),
    instance: { service: 'shop.worker', stopTimeout: 0, address: '', ports: [] },
  };

  const given = { env: { DATABASE_URL: 'postgres://shop:${secrets.DB.url}@db' }, argv: ['work'] };
  const { run, files, positions } = resolveRun(
    given,
    assignment as Assignment,
    resources,
    directory,
  );
  for (const { target, content } of files) writeFileSync(join(directory, target), content);

  return {
    ...run.env,
    ...toEnvironment(resources, {}, config),
    [FILES_VARIABLE]: directory,
    [POSITIONS_VARIABLE]: positions ?? undefined,
  };
}

t.test('the secrets in variables and files are masked', async (t) => {
  const env = prepareInstance(temporary(t));
  const mask = createServiceMask(env);
  t.equal(mask?.text(ALL_VALUES), '*** *** *** ***');
  t.equal(mask?.text(`${env['DATABASE_URL']}`), 'postgres://shop:***@db');
});

t.test("a result may contain a secret of the service, but not the task's own secret", async (t) => {
  const serviceMask = createServiceMask(prepareInstance(temporary(t)));
  t.equal(serviceMask?.findLeak(ALL_VALUES), null);

  const mask = new SecretMask({ OWN: 'the-secret-of-a-task' }, serviceMask);
  t.equal(mask.text(`${secrets.API} the-secret-of-a-task`), '*** ***');
  t.same([mask.findLeak(ALL_VALUES), mask.findLeak('the-secret-of-a-task')], [null, 'OWN']);
});

t.test("the fields of a child's error are masked, and remain JSON", async (t) => {
  const mask = createServiceMask(prepareInstance(temporary(t)));
  const details = JSON.stringify({ fields: { cmd: `curl ${secrets.API}`, status: 7 } });
  const errors = [{ name: 'Error', message: '', code: null, details }];
  const masked = mask?.error({ error: null, errors }).errors[0]?.details;
  t.equal(masked, '{"fields":{"cmd":"curl ***","status":7}}');
});

t.test('a start script that removes a file or garbles a variable stops no worker', async (t) => {
  const directory = temporary(t);
  const env = prepareInstance(directory);
  rmSync(join(directory, 'key'));
  t.equal(createServiceMask(env)?.text(ALL_VALUES), `*** *** *** ${secrets.KEY}`);

  t.equal(createServiceMask({ [POSITIONS_VARIABLE]: '{API:{start:0}}' }), null);
  t.equal(createServiceMask({}), null);
});
