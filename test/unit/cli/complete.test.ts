/** What completion offers. test/e2e/cli/completion.test.ts presses Tab in real shells. */
import type { Command } from 'commander';
import { COMMANDS } from '../../../src/cli/commands.ts';
import { complete } from '../../../src/cli/complete.ts';
import t from '../../support/exact-tap.ts';

/** The words that Tab offers at the end of `line`. `:files` tells the shell to offer file names. */
const wordsFor = async (line: string): Promise<string[]> =>
  (await complete(`quorate ${line}`)).match(/^[^\t\n]+/gm) ?? [];

t.test('the words depend on what stands before the cursor', async (t) => {
  const cases: Record<string, string[]> = {
    sta: ['status', 'stats'],
    'help sta': ['status', 'stats'],
    li: ['list'],
    'nodes ': ['ls', 'show', 'drain', 'undrain', 'delete'],
    'nodes --managers drain --json un': ['undrain'],
    'nodes n1 ': [],
    'nodes drain n1 --w': ['--wait'],
    'nodes rm --j': ['--json'],
    'ls --order ': ['newest', 'oldest'],
    'tasks ls --order=o': ['oldest'],
    'tasks --order=oldest --li': ['--limit'],
    'tasks --limit ': [],
    'logs -n ': [],
    'completion ': ['bash', 'zsh', 'fish'],
    'completion bash ': [],
    'apply ': [':files'],
    'backup ': [
      'inspect',
      'store',
      'now',
      'list',
      'verify',
      'download',
      'delete',
      'key',
      'age-identity',
      ':files',
    ],
    'status --token-file ': [':files'],
    "submit --constraint 'zone in a,b' --pul": ['--pull', '--pull-timeout'],
    'submit -- ls --pul': [':files'],
    'run ls --pul': [':files'],
    'manager --heart': [],
    'agent --worker-heart': [],
    'nonsense ': [],
  };

  for (const [line, words] of Object.entries(cases)) t.same(await wordsFor(line), words, line);
  t.equal(await complete('quorate nodes dr'), 'drain\tAssign no new tasks to the node\n');
});

t.test('every command, subcommand, flag and choice is offered', async (t) => {
  const missing: string[] = [];
  const expectOffered = async (line: string, words: readonly string[]): Promise<void> => {
    const offered = await wordsFor(line);
    missing.push(...words.filter((word) => !offered.includes(word)).map((word) => line + word));
  };

  const visit = async (command: Command, before: string): Promise<void> => {
    const line = `${before}${command.name()} `;
    const options = command.options.filter(({ hidden }) => !hidden);
    await expectOffered(before, [command.name()]);
    await expectOffered(
      `${line}-`,
      options.map(({ long }) => long as string),
    );
    for (const { long, argChoices } of options)
      if (argChoices !== undefined) await expectOffered(`${line}${long} `, argChoices);
    for (const child of command.commands) await visit(child, line);
  };

  for (const { load } of COMMANDS) await visit((await load()).command(), '');
  t.same(missing, []);
});
