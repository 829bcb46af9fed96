/** Commands that list things also accept the subcommands `ls`, `list` and `show`. */
import { COMMANDS, loadCommand } from '../../../../src/cli/commands.ts';
import { ListCommand } from '../../../../src/cli/lib/list-command.ts';
import t from '../../../support/exact-tap.ts';

t.test('every command that says it lists has ls', async (t) => {
  for (const entry of COMMANDS) {
    const command = await loadCommand(entry);
    if (/^list\b|\blists the\b/i.test(command.description()))
      t.ok(command instanceof ListCommand, entry.name);
  }
});

t.test("a command's own help begins with its summary in the overview", async (t) => {
  for (const entry of COMMANDS) {
    const description = (await loadCommand(entry)).description().toLowerCase();
    t.equal(description.split(entry.summary.toLowerCase()).length, 2, `${entry.name} says it once`);
    t.ok(description.startsWith(entry.summary.toLowerCase()), entry.name);
  }
});

t.test('ls, list and show reach the action, with flags on either side', async (t) => {
  const cases: Record<string, [id: string | undefined, limit: string]> = {
    ls: [undefined, '50'],
    'list --limit 1': [undefined, '1'],
    '--limit 2 ls': [undefined, '2'],
    mail: ['mail', '50'],
    'show ls --limit 3': ['ls', '3'],
    'show show': ['show', '50'],
  };

  for (const [line, expected] of Object.entries(cases)) {
    const calls: unknown[] = [];
    await new ListCommand('things')
      .argument('[id]')
      .option('--limit <n>', '', '50')
      .action((id, { limit }) => void calls.push([id, limit]))
      .parseAsync(line.split(' '), { from: 'user' });
    t.strictSame(calls, [expected], line);
  }
});
