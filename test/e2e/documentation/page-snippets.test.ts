/**
 * Runs the code fragments of docs/, and checks its JSON and YAML. guides.test.ts checks the types,
 * and runs the complete programs.
 */

import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { transformSync } from 'esbuild';
import { Compile } from 'typebox/compile';
import { listKnownSettings } from '../../../src/cli/commands/cluster.ts';
import { DefinitionFile } from '../../../src/cli/lib/config/definition-file.ts';
import { readClusterFile } from '../../../src/installer/cluster-file.ts';
import { ManifestSchema } from '../../../src/protocol/schemas/services.ts';
import { isStackPage } from '../../support/doc-pages.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import { BLOCKS, type Block, Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { promtool } from '../../support/metric-rules.ts';
import { linkPackage } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';

t.setTimeout(600_000);

/** The blocks in these languages, except those of pages that have tests of their own. */
const blocksIn = (...languages: string[]): Block[] =>
  BLOCKS.filter(({ language, page }) => languages.includes(language) && !isStackPage(page));

/** Defines the names that fragments take for granted, and runs one fragment. */
const RUNNER = `
import * as quorate from 'quorate-cluster';
import { Value } from 'typebox/value';
import jobs from './jobs.ts';

const managers = [process.argv[2]];
const client = new quorate.QuorateClient({ managers });
const { fetch } = globalThis;
Object.assign(globalThis, quorate, {
  Value, jobs, managers, client,
  worker: new quorate.Worker({ nodeId: 'example', managers, handlers: jobs }),
  id: 'example',
  paths: ['a.jpg'],
  alert: console.log,
  show: (text) => process.stdout.write(text),
  fetch: (path) => fetch(new URL(path, managers[0])),
  handle: (event) => console.log(event.type),
  // The loop over events never ends by itself.
  save: () => process.exit(0),
});
setInterval(() => client.submit({ run: { type: 'exec', argv: ['true'] } }), 200);
await import('./fragment.js');
process.exit(0);
`;

t.test('every block is in a language that a test checks, or is plain text', async (t) => {
  t.strictSame(
    BLOCKS.filter(
      // python.test.ts and django.test.ts run the Python of their guides.
      ({ language, page }) =>
        !(language === 'python' && /^docs\/guides\/(python|django).md$/.test(page)) &&
        // first-deployment.long.ts stores these secrets.
        !(language === 'ini' && page === 'docs/guides/first-deployment.md') &&
        !['sh', 'ts', 'js', 'json', 'yaml', 'text', ''].includes(language),
    ),
    [],
  );
});

t.test(
  'the fragments run against a cluster, and the JSON examples have the fields of real responses',
  async (t) => {
    const cluster = await TestCluster.start(t, {
      plainText: 'the fragments are written for quorate dev',
      managers: 1,
      workers: ['w1'],
    });
    const [address] = cluster.local.addresses;
    await cluster.cli('run', '--id', 'example', '--', 'echo', 'output');

    // The fragments run in a small project, which has the packages that they import.
    const terminal = new Terminal(t);
    const write = (name: string, text: string): void =>
      writeFileSync(join(terminal.home, name), text);
    linkPackage(terminal.home);
    for (const name of ['typebox', 'ai', 'p-limit'])
      symlinkSync(
        join(packageRoot(), 'node_modules', name),
        join(terminal.home, 'node_modules', name),
      );
    write('package.json', '{"type":"module"}');
    write('jobs.ts', 'export default { resize: async () => null };');
    write('runner.js', RUNNER);

    const printed: Record<string, string> = {};
    // Named files are programs. Three copies need three machines, which agent.test.ts imitates.
    const fragments = blocksIn('ts', 'js').filter(
      ({ text, heading }) => !/^\/\/ \w+\.m?ts\n/.test(text) && heading !== 'Three copies',
    );
    for (const { page, heading, text } of fragments)
      await t.test(`${page}, ${heading}`, async () => {
        write('fragment.js', transformSync(text, { loader: 'ts' }).code);
        printed[page] =
          (printed[page] ?? '') +
          (await terminal.run(`'${process.execPath}' runner.js ${address}`));
      });

    t.equal(printed['docs/guides/logs.md'], 'output\noutput\n');
    t.equal(printed['docs/guides/streams.md'], 'succeeded []\n');
    t.equal(printed['docs/guides/workflows.md'], '/album.zip\n');
    t.equal(printed['docs/operations/monitoring.md'], 'task.succeeded\n');
    t.match((await cluster.cli('schedules')).stdout, /nightly/);

    // Each JSON block must have the same fields as the real response for its page.
    const responses: Record<string, string> = {
      'docs/guides/logs.md': await (await fetch(`${address}/v1/tasks/example/log`)).text(),
      'docs/operations/monitoring.md': (
        await cluster.cli('audit', '--task', 'example', '--limit', '1', '--json')
      ).stdout,
    };
    const getFields = (json: string): string[] => Object.keys(JSON.parse(json) as object).sort();
    for (const { page, text } of blocksIn('json'))
      t.strictSame(getFields(text), getFields(responses[page] ?? '{}'), page);
  },
);

t.test('the YAML examples are valid configurations of Prometheus or Quorate', async (t) => {
  const terminal = new Terminal(t);
  const file = join(terminal.home, 'example.yaml');
  await terminal.run('quorate init --data-dir unused --out manager-token');

  for (const { page, text } of blocksIn('yaml')) {
    // page-commands.test.ts and page-files.test.ts run these.
    if (page === 'docs/guides/workflows.md') continue;
    writeFileSync(file, text.replace(/\/(var\/lib|etc)\/quorate\b/g, terminal.home));
    if (page === 'docs/operations/monitoring.md')
      promtool(t, ['check', 'config', '--syntax-only', file]);
    else if (/^machines:/m.test(text)) t.ok(readClusterFile(file, await listKnownSettings()), page);
    else if (/^(services|queues):/m.test(text)) {
      const { content } = new DefinitionFile(file, { variables: {}, schema: ManifestSchema });
      t.ok(Compile(ManifestSchema).Check(content), page);
    } else await t.resolves(terminal.run('quorate config check example.yaml'), page);
  }
});
