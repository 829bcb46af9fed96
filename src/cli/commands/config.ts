import { Command, Option } from 'commander';
import { nearest } from '../../protocol/did-you-mean.ts';
import { parseToken } from '../../protocol/token.ts';
import { print, printList, printStderr } from '../../terminal/output.ts';
import { jsonOption } from '../lib/command.ts';
import {
  listSettings,
  loadConfiguration,
  type ResolvedConfig,
  type Setting,
} from '../lib/config/configuration.ts';
import { column, formatItems } from '../lib/text/table.ts';

/** The module of a process that has a configuration. */
interface ProcessModule {
  command(): Command;
  /** Returns a summary, or throws if the process would not start with these flags. */
  check(flags: object): Promise<string>;
}
const PROCESSES = {
  manager: (): Promise<ProcessModule> => import('./manager.ts'),
  worker: (): Promise<ProcessModule> => import('./worker.ts'),
  agent: (): Promise<ProcessModule> => import('./agent.ts'),
};
type Kind = keyof typeof PROCESSES;
const KINDS = Object.keys(PROCESSES) as Kind[];

interface Flags {
  readonly for?: Kind;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('config')
    .description(
      'Run the check before a restart, to find mistakes while the old process is still running.',
    )
    .addCommand(
      new Command('check')
        .description(
          'Print the settings that a manager, worker or agent would use, and where each value comes from. The command does not start anything.',
        )
        .argument(
          '[file]',
          'the configuration file to check (default: the file that the process would read)',
        )
        .addOption(
          new Option(
            '--for <process>',
            'the process that the configuration is for (default: the kind of process that accepts all settings in the file)',
          ).choices(KINDS),
        )
        .addOption(jsonOption())
        .action(async (file: string | undefined, flags: Flags) =>
          check(file ?? process.env['QUORATE_CONFIG'], flags),
        ),
    );

async function check(file: string | undefined, { for: requested, json }: Flags): Promise<void> {
  const kind = requested ?? (await detectKind(file));
  const processModule = await PROCESSES[kind]();
  const processCommand = processModule.command();
  const configuration = await loadConfiguration<object>(processCommand, { file });

  // Print the settings before the check, which fails if the directory is not prepared yet.
  printList({ json }, toRows(listSettings(processCommand), configuration), formatRows);
  const summary = await processModule.check(configuration.flags);
  if (json !== true)
    print(`\n${configuration.file === null ? 'There is no configuration file. ' : ''}${summary}`);
  await warnAboutUnknownVariables();
}

/** Returns the first process that knows all settings in the file, or else the manager. */
async function detectKind(file: string | undefined): Promise<Kind> {
  // An agent's file may have only settings that a manager knows too.
  if (/(^|\/)agent\.yaml$/.test(file ?? '')) return 'agent';
  for (const kind of KINDS) {
    const processCommand = (await PROCESSES[kind]()).command();
    // Loading fails if the file has a setting that this kind of process does not know.
    const loaded = await loadConfiguration(processCommand, { file }).catch(() => null);
    if (loaded === null) continue;

    // If the user has named no file, the default file of this kind must exist.
    if (file !== undefined || loaded.file !== null) return kind;
  }
  return 'manager';
}

/** A row for each setting that has a value or a default. */
function toRows(settings: readonly Setting[], { flags, origins }: ResolvedConfig<object>) {
  return settings.flatMap(({ key, flag, option }) => {
    const origin = origins.get(flag);
    const value = (flags as Record<string, unknown>)[key];
    // Some defaults are computed later, so they are taken from the description of the flag. A
    // switch that has no value here, such as TLS, can still end up enabled. The summary shows
    // whether it is.
    const describedDefault = /\(default: (.*)\)$/.exec(option.description)?.[1] ?? null;
    const text = value === undefined ? describedDefault : String(value);
    if (text === null) return [];

    // A token that was given instead of the name of its file must not be printed.
    const shown = parseToken(text) === null ? text : '(a token)';
    return [
      {
        name: key,
        value: shown,
        from: origin === undefined ? 'default' : (origin.location ?? origin.name),
      },
    ];
  });
}

const formatRows = (rows: Readonly<ReturnType<typeof toRows>>): string =>
  formatItems(rows, [
    column('SETTING', ({ name }) => name),
    column('VALUE', ({ value }) => value, { shrinks: true }),
    column('FROM', ({ from }) => from),
  ]);

/** Warns about variables with a misspelt name, which would have no effect. */
async function warnAboutUnknownVariables(): Promise<void> {
  const known = ['QUORATE_TOKEN', 'QUORATE_CONFIG'];
  for (const kind of KINDS)
    known.push(
      ...listSettings((await PROCESSES[kind]()).command()).map(({ variable }) => variable),
    );

  for (const name of Object.keys(process.env)) {
    if (!name.startsWith('QUORATE_') || known.includes(name)) continue;
    const suggestion = nearest(name, known);
    if (suggestion !== null)
      printStderr(`the variable ${name} has no effect; did you mean ${suggestion}?`);
  }
}
