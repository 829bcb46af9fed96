/** The settings of managers and workers. Their variables and file keys derive from the flags. */
import { devNull } from 'node:os';
import { type Command, InvalidArgumentError, Option } from 'commander';
import type { NamedFlags } from '../../../protocol/flag-names.ts';
import type { LogLevel } from '../../../shared/logger.ts';
import { invalidConfig } from '../../../terminal/exit.ts';
import { collect } from '../command.ts';
import { runService, type ShutdownReason } from '../processes/lifetime.ts';
import { type FileSetting, readSettings } from './file.ts';

export interface Setting {
  readonly option: Option;
  /** --lease */
  readonly flag: string;
  /** QUORATE_LEASE */
  readonly variable: string;
  /** lease, in the file and in the result of commander. */
  readonly key: string;
}

/** The heading of the flags for limits and times. They are settings even if the help hides them. */
export const TUNING_GROUP = 'Tuning:';

export const listSettings = (command: Command): Setting[] =>
  command.options
    .filter(({ hidden, helpGroupHeading }) => !hidden || helpGroupHeading === TUNING_GROUP)
    .filter(({ long }) => long !== '--config' && long !== '--help-all')
    .map((option) => ({
      option,
      flag: option.long as string,
      variable: `QUORATE_${(option.long as string).slice(2).toUpperCase().replaceAll('-', '_')}`,
      key: option.attributeName(),
    }));

/** Where a value comes from. */
export interface SettingOrigin {
  readonly kind: 'flag' | 'environment' | 'file';
  /** The name that was used: --lease, QUORATE_LEASE, or lease. */
  readonly name: string;
  /** FILE:LINE for a value in a file. */
  readonly location: string | null;
}

export interface ResolvedConfig<Flags> {
  readonly flags: Flags;
  /** The origins by flag. A missing one means that the default is used. */
  readonly origins: ReadonlyMap<string, SettingOrigin>;
  /** The file that was read, or null. */
  readonly file: string | null;
}

/** The flags that managers, workers and agents all have. */
export interface ServiceFlags extends NamedFlags {
  readonly logLevel: LogLevel;
  readonly json?: boolean;
  readonly withParent?: boolean;
}

export const addServiceOptions = (command: Command): Command =>
  command
    .addOption(
      new Option('--log-level <level>', 'the lowest level that is logged on stderr')
        .choices(['debug', 'info', 'warn', 'error'])
        .default('info'),
    )
    .option('--json', 'print events to stdout as JSON lines')
    .addOption(new Option('--with-parent', 'stop when stdin ends').hideHelp());

/** The file that is read if it exists and --config is not given. */
const defaultFile = (command: Command): string => `/etc/quorate/${command.name()}.yaml`;

/**
 * Makes `serve` the action of a command. Flags take precedence over the environment, and the
 * environment over the file. Call it after the last option was added.
 */
export function configurable<Flags extends ServiceFlags>(
  command: Command,
  serve: (flags: Flags, stopped: Promise<ShutdownReason>, onStarted: () => void) => Promise<void>,
): Command {
  for (const { option, flag } of listSettings(command)) {
    if (option.isBoolean())
      command.addOption(
        new Option(
          flag.replace('--', '--no-'),
          `turn ${flag} off, even if the environment or the file turns it on`,
        ).hideHelp(),
      );
  }

  return command
    .addOption(
      new Option(
        '--config <file>',
        `a YAML file with settings (default: ${defaultFile(command)}, if it exists)`,
      ).env('QUORATE_CONFIG'),
    )
    .addHelpText(
      'after',
      '\nEach flag can also be set in the environment or in the file: --log-level is QUORATE_LOG_LEVEL, and logLevel in the file. See quorate config check.',
    )
    .action(async () => {
      const file = command.opts<{ readonly config?: string }>().config;
      const { flags } = await loadConfiguration<Flags>(command, { file });
      await runService(flags.withParent === true, (stopped, onStarted) =>
        serve(flags, stopped, onStarted),
      );
    });
}

interface Sources {
  /** undefined for the default file, if it exists. */
  readonly file: string | undefined;
  readonly environment?: NodeJS.ProcessEnv;
}

/** Reads the settings of `command`, which must have parsed its flags. */
export async function loadConfiguration<Flags>(
  command: Command,
  { file: givenFile, environment = process.env }: Sources,
): Promise<ResolvedConfig<Flags>> {
  const settings = listSettings(command);
  // The machine's file is not meant for a process that runs as the instance of a service.
  const isInstance = 'QUORATE_SERVICE' in environment;
  const path = givenFile ?? (isInstance ? devNull : defaultFile(command));
  const entries = await readSettings(
    path,
    settings.map(({ key }) => key),
  );
  if (entries === null && givenFile !== undefined)
    throw invalidConfig(`--config ${path}: there is no such file`);

  const origins = new Map<string, SettingOrigin>();
  // Error messages use these names, so that they show each setting as the user has written it.
  const flagNames: Record<string, string> = {};
  const flags: Record<string, unknown> = { ...command.opts(), flagNames };
  for (const setting of settings) {
    const { flag, key } = setting;
    if (command.getOptionValueSource(key) === 'cli') {
      origins.set(flag, { kind: 'flag', name: flag, location: null });
      continue;
    }

    const provided =
      readFromEnvironment(setting, environment[setting.variable]) ??
      readFromFile(path, key, entries?.get(key));
    if (provided === null) continue;

    origins.set(flag, provided.origin);
    const { name, location } = provided.origin;
    const writtenName = location === null ? name : `${location}: ${name}`;
    flagNames[flag] = writtenName;
    flags[key] = parseValue(setting.option, writtenName, provided.texts);
  }

  // The environment takes precedence, so QUORATE_TOKEN replaces a tokenFile in the file.
  if (origins.get('--token-file')?.kind === 'file' && environment['QUORATE_TOKEN'] !== undefined) {
    origins.delete('--token-file');
    delete flags['tokenFile'];
  }

  return { flags: flags as Flags, origins, file: entries === null ? null : path };
}

interface RawValue {
  readonly texts: readonly string[];
  readonly origin: SettingOrigin;
}

function readFromEnvironment(
  { option, variable }: Setting,
  text: string | undefined,
): RawValue | null {
  if (text === undefined) return null;

  const isRepeatable = option.parseArg === collect;
  // A value of --device has commas of its own, so `gpu=0,1,fpga=a` is split only before `fpga=`.
  const separator = option.long === '--device' ? /,(?=[^,=]*=)/ : ',';
  return {
    texts: isRepeatable ? text.split(separator) : [text],
    origin: { kind: 'environment', name: variable, location: null },
  };
}

function readFromFile(path: string, key: string, entry: FileSetting | undefined): RawValue | null {
  if (entry === undefined) return null;
  return {
    texts: entry.texts,
    origin: { kind: 'file', name: key, location: `${path}:${entry.line}` },
  };
}

/** Parses the value like commander. */
function parseValue(option: Option, name: string, texts: readonly string[]): unknown {
  if (option.isBoolean()) {
    const [text = ''] = texts;
    if (texts.length !== 1 || !/^(true|false)$/i.test(text))
      throw invalidConfig(`${name}: expected true or false, got ${JSON.stringify(text)}`);
    return text.toLowerCase() === 'true';
  }

  const { parseArg } = option;
  if (parseArg === undefined) return texts.join(',');
  try {
    // The parser of a repeated flag gets the result for the earlier texts.
    let value: unknown;
    for (const text of texts) value = parseArg(text, value);
    return value;
  } catch (error) {
    if (!(error instanceof InvalidArgumentError)) throw error;
    throw invalidConfig(`${name} ${texts.join(',')}: ${error.message}`);
  }
}
