/** The preview (docs/stability.md) is marked in the help, the OpenAPI document and the guides. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Command } from 'commander';
import { COMMANDS, overview } from '../../src/cli/commands.ts';
import { listFlags } from '../../src/cli/lib/flags/from-options.ts';
import { program } from '../../src/cli/program.ts';
import { CONTAINER_ROWS, PROGRAM_ROWS } from '../../src/model/options/run.ts';
import { createOpenApi } from '../../src/protocol/openapi.ts';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');

async function findCommand(path: string): Promise<Command> {
  const words = path.split(' ');
  let command = await program(words);
  for (const word of words)
    command = command.commands.find((child) => child.name() === word) as Command;
  return command;
}

async function getHelp(path: string): Promise<string> {
  let text = '';
  const writeOut = (part: string): void => {
    text += part;
  };
  (await findCommand(path)).configureOutput({ writeOut }).outputHelp();
  return text;
}

t.test('the help marks the commands of the preview, and their subcommands', async (t) => {
  const names = COMMANDS.filter(({ preview }) => preview).map(({ name }) => name);
  t.strictSame(names, ['services', 'applications', 'secrets', 'volumes', 'cluster']);

  for (const name of names) t.match(overview(), new RegExp(`^  ${name} +\\(preview\\)`, 'm'));
  for (const path of [...names, 'services scale', 'cluster apply'])
    t.match(await getHelp(path), /^This is a preview.*\n\nUsage/, path);
  for (const path of ['queues', 'schedules pause', 'restore'])
    t.notMatch(await getHelp(path), /preview/, path);
});

t.test('the help marks every flag that only a container has', async (t) => {
  const { options } = await findCommand('schedules add');
  const isMarked = (name: string) =>
    options.find(({ long }) => long === name)?.description.startsWith('(preview)');

  const ofPrograms = listFlags(PROGRAM_ROWS).map(({ name }) => name);
  for (const { name, row } of listFlags(CONTAINER_ROWS))
    t.equal(isMarked(name), row.preview === true || !ofPrograms.includes(name), name);
});

t.test('a flag that subcommands share is marked once', async (t) => {
  t.match(await getHelp('tasks ls'), /--undo <state> +\(preview\) only/);
});

t.test('the OpenAPI document marks the routes of the preview', async (t) => {
  const operations = Object.values(createOpenApi('').paths).flatMap((methods) =>
    Object.values(methods),
  );
  const marked = operations
    .filter((each) => 'x-preview' in each)
    .map(({ operationId }): string => operationId);

  for (const name of ['scaleService', 'setSecrets', 'listVolumes', 'reportNode'])
    t.ok(marked.includes(name), name);
  for (const name of ['apply', 'drainNode', 'submitTask']) t.notOk(marked.includes(name), name);
});

t.test('every guide about services begins with the notice', async (t) => {
  const section = /^Keep services running:\n\n(.*?)\n\n/ms.exec(read('docs/README.md'))?.[1] ?? '';
  const guides = [...section.matchAll(/\((guides\/.*?\.md)\)/g)].map(([, path = '']) => path);
  t.ok(guides.length > 5);

  for (const path of [...guides, 'guides/containers.md', 'operations/install.md'])
    t.match(read(`docs/${path}`), /^# .*\n\n> This is a \[preview\]/, path);
});
