import t from '../../exact-tap.js';
import { COMMANDS } from '../../../src/cli/commands.js';
import { ListCommand } from '../../../src/cli/lib/list-command.js';

t.test('every command that says it lists has ls', async (t) => {
  for (const { name, load } of COMMANDS) {
    const command = (await load()).command();
    if (/\blist\b/i.test(command.description())) t.ok(command instanceof ListCommand, name);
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
