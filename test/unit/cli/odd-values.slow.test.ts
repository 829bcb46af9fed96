/** Whatever YAML can express is accepted, or is refused with an error that has a code. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { listKnownSettings } from '../../../src/cli/commands/cluster.ts';
import { DefinitionFile } from '../../../src/cli/lib/config/definition-file.ts';
import { parseClusterFile } from '../../../src/installer/cluster-file.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import { ManifestSchema } from '../../../src/protocol/schemas/services.ts';
import { UsageError } from '../../../src/terminal/exit.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import t from '../../support/exact-tap.ts';

const VALUES = [
  ...['9007199254740993', '-9007199254740993', '9'.repeat(400), '1e308', '1e999', '.nan', '-0'],
  ...['0', '-1', '0.5', '0x10', '0o17', '1_000', 'true', 'false', 'null', '~', '""', '" "'],
  ...['2026-01-01', '!!timestamp 2026-01-01', '!!binary aGk=', '!!set {a}', '!!omap [a: 1]'],
  ...['!!pairs [a: 1]', '!!merge <<', '<<', '!!str 1', '!!float 1', '!other a', '[]', '{}'],
  ...['[null]', '[[a]]', '[a, 5432]', `[${'9'.repeat(400)}]`, '{ ~: 1 }', '{ 1: 1 }'],
  ...['{ __proto__: { a: 1 } }', '{ toJSON: 1 }', '{ toString: 1 }', '{ <<: 1 }', 'constructor'],
  ...['__proto__', '"\\0"', '"\\ud800"', '"\\0cluster.managers\\0"', '"${cluster.managers}"'],
  ...['"$${cluster.managers}"', '"${"', '1ms', '99999999999999999999d', 'x'.repeat(10_000)],
];

const service = (fields: string): string =>
  `services: { s: { run: [a], volumes: [{ name: v }], ${fields} } }`;
const backup = (fields: string): string => `${service('')}\nvolumes: { v: { backup: ${fields} } }`;

/** `@` stands for the value. */
const FILES = [
  ...['replicas: @', 'env: @', 'env: { A: @ }', 'envFile: @', 'healthCheck: { run: @ }'].map(
    service,
  ),
  ...['{ target: /a, content: @ }', '{ target: /a, source: @ }'].map((file) =>
    service(`files: [${file}]`),
  ),
  `${service('')}\nschedules: { t: { every: 1h, task: { run: { type: handler, name: a, input: @ } } } }`,
  `${service('')}\nvolumes: @`,
  `${service('')}\nvolumes: { v: @ }`,
  `${service('')}\nvolumes: { @ : { backup: false } }`,
  ...['@', '{ live: @ }', '{ live: true, every: @ }', '{ live: true, keep: @ }'].map(backup),
  ...['{ live: true, keep: { last: @ } }', '{ dump: @, restore: [a] }'].map(backup),
  ...['{ dump: [a], restore: [@] }', '{ dump: [a], restore: [a], service: @ }'].map(backup),
];

/** Returns a line for each combination that ends with an unexpected kind of error. */
async function listCrashes(templates: readonly string[], use: (text: string) => unknown) {
  const crashes: string[] = [];
  for (const template of templates)
    for (const value of VALUES)
      try {
        await use(template.replace('@', () => value));
      } catch (error) {
        const isRefusal =
          error instanceof UsageError ||
          (error instanceof QuorateError && error.code === 'invalidRequest');
        if (!isRefusal) crashes.push(`${template.slice(-60)} with ${value.slice(0, 30)}: ${error}`);
      }
  return crashes;
}

t.test('no odd value in the file of apply causes a crash', async (t) => {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  const path = join(t.testdir(), 'app.yaml');
  const apply = async (text: string): Promise<DefinitionFile> => {
    writeFileSync(path, `name: app\n${text}`);
    const file = new DefinitionFile(path, { variables: {}, schema: ManifestSchema });
    file.setManagers(['http://127.0.0.1:7101']);
    await cluster.client.apply(file.content, { dryRun: true }).catch((error: unknown) => {
      throw file.locate(error);
    });
    return file;
  };

  t.same(await listCrashes(FILES, apply), []);

  const commands = '{ dump: [dump, -p, 5432], restore: [load, 1.50], ready: [true] }';
  t.same(
    (await apply(backup(commands))).content['volumes'],
    { v: { backup: { dump: ['dump', '-p', '5432'], restore: ['load', '1.50'], ready: ['true'] } } },
    'the words of a command stay as they were written, as they do in run',
  );

  for (const name of ['env', 'labels', 'parameters']) {
    const mount = `services: { s: { run: a, volumes: [{ name: ${name} }] } }`;
    const { content } = await apply(`${mount}\nvolumes: { ${name}: { backup: false } }`);
    t.same(content['volumes'], { [name]: { backup: false } }, 'a volume may be named like a field');
  }
});

t.test('a recovery key that is not a string is refused', async (t) => {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  for (const recoveryKey of [null, 1, {}, Buffer.from('a')] as never[])
    await t.rejects(cluster.client.backups.setStore({ to: 's3://bucket', recoveryKey }), {
      code: 'recoveryKeyWrong',
    });
});

t.test('no odd value for the store in cluster.yaml causes a crash', async (t) => {
  const known = await listKnownSettings();
  const parse = (section: string) =>
    parseClusterFile(
      `package: 0.8.0\nmachines: { a: { address: 10.0.0.1 } }\nbackups: ${section}`,
      'cluster.yaml',
      known,
    );

  const fields = ['endpoint: @', 'region: @', 'every: @', 'keep: @', 'keep: { last: @ }'];
  const sections = ['@', '{ to: @ }', ...fields.map((field) => `{ to: "s3://bucket", ${field} }`)];
  t.same(await listCrashes(sections, parse), []);

  // The cluster would refuse these only after the machines have been changed.
  for (const field of ['keep: { last: 0 }', 'keep: { daily: 10001 }', 'region: a b', 'every: 1ms'])
    t.throws(
      () => parse(`{ to: "s3://bucket", ${field} }`),
      { message: /^cluster\.yaml:3: / },
      field,
    );
});
