/** Every flag is obeyed or refused, in the whole tree of commands. */
import type { Command, Option } from 'commander';
import { COMMANDS } from '../../../../../src/cli/commands.ts';
import { CONNECTION_FLAGS, listOwnFlags } from '../../../../../src/cli/lib/flags/unused-flags.ts';
import { ListCommand } from '../../../../../src/cli/lib/list-command.ts';
import { program } from '../../../../../src/cli/program.ts';
import t from '../../../../support/exact-tap.ts';
import { slow } from '../../../../support/slow.ts';

/** Nothing listens on the discard port, so a command that has accepted its flags finds no leader. */
const NO_CLUSTER = ['--managers', 'http://127.0.0.1:9', '--request-timeout', '1ms'];

const listTree = (command: Command): Command[] => [command, ...command.commands.flatMap(listTree)];
/** The command and its parents, from the outermost, without `quorate` itself. */
const listPath = (command: Command): Command[] =>
  command.parent === null ? [] : [...listPath(command.parent), command];
const namesOf = (command: Command): string[] => listPath(command).map((step) => step.name());

/** Like `--help`, which is not among the options either, `--help-all` ends every command at once. */
const listOptions = ({ options }: Command): Option[] =>
  options.filter(({ long }) => long !== '--help-all');

async function load(name: string): Promise<Command> {
  const top = await program([name]);
  for (const command of listTree(top)) command.configureOutput({ writeErr: () => {} });
  return top;
}

/** The flag with a value that it accepts. */
function type({ long = '', argChoices, required, optional }: Option): string[] {
  return required || optional ? [`${long}=${argChoices?.[0] ?? '7'}`] : [long];
}

/** The arguments and flags without which the command does not start. */
const listRequired = ({ registeredArguments, options }: Command): string[] => [
  ...registeredArguments.filter(({ required }) => required).map(() => 'x'),
  ...options.filter(({ mandatory }) => mandatory).flatMap(type),
];

const isRefusal = (error: unknown): error is Error =>
  error instanceof Error && ['UsageError', 'CommanderError'].includes(error.name);

/**
 * Returns a function that parses words, and stops before the command does anything. That function
 * returns the value that the command has received for an option, or the message of a refusal.
 */
function createParser(top: Command) {
  const stop = new Error('the command would run now');
  let acting = top;
  top.hook('preAction', (_, command) => {
    acting = command;
    throw stop;
  });

  return async (words: string[], option: Option) => {
    const error = await top.parseAsync(words, { from: 'user' }).catch((thrown: unknown) => thrown);
    if (isRefusal(error)) return { refusal: error.message };
    if (error !== stop) throw error;

    const name = option.attributeName();
    return acting.getOptionValueSource(name) === 'cli'
      ? { value: acting.getOptionValue(name) }
      : {};
  };
}

slow.test('a flag of a parent command reaches the subcommand, or is refused', async (t) => {
  const swallowed: string[] = [];
  let count = 0;

  for (const { name } of COMMANDS) {
    const top = await load(name);
    const parse = createParser(top);
    for (const command of listTree(top)) {
      for (const parent of listPath(command).slice(0, -1)) {
        for (const option of listOptions(parent)) {
          const [outer, all] = [namesOf(parent), namesOf(command)];
          const required = listRequired(command);
          const own = command.options.find(({ long }) => long === option.long);
          // The parent parses the value, so both commands must agree on what a value is.
          if (own !== undefined && own.flags !== option.flags) swallowed.push(own.flags);

          for (const words of [
            [...all, ...required, ...type(option)],
            [...outer, ...type(option), ...all.slice(outer.length), ...required],
          ]) {
            const { value, refusal } = await parse(words, option);
            const mustRefuse = own === undefined && !CONNECTION_FLAGS.includes(option.long ?? '');
            const isRight = mustRefuse
              ? refusal?.startsWith(`${option.long} `)
              : value !== undefined;
            if (isRight !== true) swallowed.push(`${words.join(' ')}: ${refusal ?? 'ignored'}`);
            count++;
          }
        }
      }
    }
  }

  t.same(swallowed, []);
  t.ok(count > 800, `${count} command lines`);
});

/** Runs the command, and returns the message with which it has refused its flags, or null. */
async function findRefusal(words: string[]): Promise<string | null> {
  const top = await load(words[0] ?? '');
  const error = await top.parseAsync(words, { from: 'user' }).catch((thrown: unknown) => thrown);
  return isRefusal(error) ? error.message : null;
}

/**
 * The flags that only one form of a command reads: the list, or the form that names one thing. If
 * you add a flag to such a command, add the flag here, and make the other form refuse it.
 */
const FORMS: Record<string, { list?: string; one?: string; both?: string }> = {
  tasks: { list: 'all' },
  failures: {
    one: '--retry --dry-run',
    both: '--state --kind --queue --node --handler --since --until --limit --scan',
  },
  workflows: { list: '--text', one: '--graph --stage', both: '--limit --state' },
  services: { one: '--max-instances' },
  queues: { one: '--groups --group', both: '--history' },
  schedules: { list: '--failing' },
  nodes: { list: '--text --order' },
};

t.test('a list refuses the flags for one thing, and the other way round', async (t) => {
  for (const { name } of COMMANDS) {
    const [command] = (await load(name)).commands;
    if (!(command instanceof ListCommand)) continue;
    if (!command.commands.some((child) => child.name() === 'show')) continue;

    const { list = '', one = '', both = '' } = FORMS[name] ?? {};
    for (const option of listOptions(command)) {
      const flag = option.long ?? '';
      if (!listOwnFlags(command).includes(flag) || both.split(' ').includes(flag)) continue;
      const isForList = list === 'all' || list.split(' ').includes(flag);
      t.ok(isForList || one.split(' ').includes(flag), `FORMS has ${name} ${flag}`);

      for (const form of isForList ? [['x'], ['show', 'x']] : [[], ['ls']]) {
        const words = [name, ...form, ...type(option)];
        t.match(
          await findRefusal([...words, ...NO_CLUSTER]),
          /give|needs|name it/,
          words.join(' '),
        );
      }
    }
  }
});

t.test('a flag that another flag or argument makes meaningless is refused', async (t) => {
  const cases: Record<string, RegExp> = {
    'failures 3f9c2a71b0de --retry --limit 5': /^--limit does not limit --retry/,
    'failures 3f9c2a71b0de --retry --scan 5': /^--scan does not limit --retry/,
    'workflows x --graph --limit 5': /'--graph' cannot be used with option '--limit/,
    'queues resume x --group acme --after t1': /'--after <task>' cannot be used with/,
    'apply --schema --prune': /^--prune does not apply to --schema/,
    'apply --schema app.yaml': /^--schema applies no file/,
    'backup file --data-dir data': /^--managers and --data-dir name two sources/,
    'tokens reset --data-dir data': /^--managers does not apply/,
  };
  for (const [line, message] of Object.entries(cases))
    t.match(await findRefusal([...line.split(' '), ...NO_CLUSTER]), message, line);

  const localCases: Record<string, RegExp> = {
    'login --token-file token': /^--token-file needs the address/,
    'restore file --data-dir data --backup b1': /^--backup is for a store/,
  };
  for (const [line, message] of Object.entries(localCases))
    t.match(await findRefusal(line.split(' ')), message, line);
});

t.test(
  'a second value of a selecting flag is refused, and does not replace the first',
  async (t) => {
    const lines = [
      'queues pause export --group acme --group globex',
      'queues --group acme reset export --group globex',
      'cancel --state pending --label tenant=acme --label plan=free',
      'delete --state failed --state succeeded',
      'tasks ls --queue mail --queue export',
      'purge --older-than 1d --queue mail --queue export',
      'failures 3f9c2a71b0de --retry --node a --node b',
    ];
    for (const line of lines)
      t.match(await findRefusal([...line.split(' '), ...NO_CLUSTER]), /takes only one value/, line);

    t.match(await findRefusal(['tasks', '--state', 'odd', ...NO_CLUSTER]), /Allowed choices/);
    const harmless = ['tasks', '--queue=a', '--queue=a', '--managers=http://127.0.0.1:1'];
    t.equal(await findRefusal([...harmless, ...NO_CLUSTER]), null);
  },
);

t.test('a script may always pass the flags that only say how to do something', async (t) => {
  const connection = NO_CLUSTER.join(' ');
  const lines = [
    `services restart x --detach --timeout 1m ${connection}`,
    `backup inspect missing.backup ${connection}`,
    `backup list --from invalid ${connection}`,
    // The guide says to take --create out of a script after its first run.
    'cluster install missing.yaml a1 --out token --recovery-key-file key',
  ];
  for (const line of lines)
    t.notMatch(
      (await findRefusal(line.split(' '))) ?? '',
      /does not apply|cannot be used|needs --create/,
      line,
    );
});

t.test('flags that have an effect are still accepted', async (t) => {
  for (const line of ['tasks --state failed', 'tasks x --json', 'failures 3f9c2a71b0de --retry'])
    t.equal(await findRefusal([...line.split(' '), ...NO_CLUSTER]), null, line);
});
