/** Every method and command has a row in the table of slips, or is listed there as harmless. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Command } from 'commander';
import { COMMANDS } from '../../../src/cli/commands.ts';
import { getFullName } from '../../../src/cli/lib/flags/unused-flags.ts';
import { program } from '../../../src/cli/program.ts';
import { Client } from '../../../src/client/client.ts';
import { QuorateClient } from '../../../src/client/quorate-client.ts';
import * as table from '../../e2e/cli/slip-table.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

/** The names that need a row, for a comparison with the rows. */
const omitHarmless = (names: string[], harmless: RegExp[]): string[] =>
  names.filter((name) => !harmless.some((pattern) => pattern.test(name))).sort();

const listMethods = (prototype: object): string[] =>
  Object.entries(Object.getOwnPropertyDescriptors(prototype))
    .filter(([name, { value }]) => name !== 'constructor' && typeof value === 'function')
    .map(([name]) => name);

const listTree = (command: Command): Command[] => [command, ...command.commands.flatMap(listTree)];

t.test('the methods of the SDK', async (t) => {
  const client = new QuorateClient({ managers: ['http://127.0.0.1:1'] });
  t.teardown(() => client.close());

  const names = [Client.prototype, QuorateClient.prototype].flatMap(listMethods);
  for (const [field, value] of Object.entries(client)) {
    if (!value?.constructor.name.endsWith('Api')) continue;
    names.push(...listMethods(Object.getPrototypeOf(value)).map((name) => `${field}.${name}`));
  }
  t.same(omitHarmless(names, table.HARMLESS_METHODS), Object.keys(table.METHODS).sort());
});

t.test('the commands', async (t) => {
  const names: string[] = [];
  for (const { name } of COMMANDS) {
    const commands = (await program([name])).commands.flatMap(listTree);
    names.push(...commands.map((command) => getFullName(command).replace('quorate ', '')));
  }
  t.same(omitHarmless(names, table.HARMLESS_COMMANDS), Object.keys(table.COMMANDS).sort());
});

t.test('the methods of the Python client', async (t) => {
  const source = readFileSync(join(packageRoot(), 'python/quorate/client/_client.py'), 'utf8');
  const names = source.match(/(?<=^ {4}def )[a-z]\w*/gm) ?? [];
  t.same(
    omitHarmless(names, table.HARMLESS_PYTHON_METHODS),
    Object.keys(table.PYTHON_METHODS).sort(),
  );
});
