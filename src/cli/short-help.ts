/**
 * Some commands have dozens of flags, most of which a user never needs. For those commands,
 * `--help` shows only the flags that are listed here, and `--help-all` shows every flag.
 *
 * The other flags are not hidden in the sense of commander, because hidden flags would also be
 * missing from completions, from "did you mean" and from the settings of a configuration file.
 */
import { type Command, Help } from 'commander';
import { getFullName } from './lib/flags/unused-flags.ts';

const MANAGER_FLAGS = ['--name', '--initial-cluster', '--listen'];
const WORKER_FLAGS = ['--handlers', '--slots', '--allow', '--cpu', '--memory'];
const PROCESS_FLAGS = [
  '--data-dir',
  '--advertise',
  '--token-file',
  '--label',
  '--log-level',
  '--config',
];

const TASK_FLAGS = [
  '--managers',
  '--json',
  '--handler',
  '--input',
  '--image',
  '--env',
  '--queue',
  '--max-attempts',
  '--timeout',
  '--cpu',
  '--memory',
  '--file',
];

const FILTER_FLAGS = [
  '--managers',
  '--json',
  '--state',
  '--handler',
  '--queue',
  '--group',
  '--label',
  '--since',
  '--until',
  '--text',
  '--fingerprint',
  '--dry-run',
];

const LIST_FLAGS = [
  ...FILTER_FLAGS.filter((flag) => flag !== '--dry-run'),
  '--undo',
  '--limit',
  '--count',
];
const FILE_FLAGS = ['--send', '--each-line', '--collect', '--output-dir'];

/** The flags of the short help, by the full name of the command. */
export const MAIN_FLAGS: Readonly<Record<string, readonly string[]>> = {
  'quorate agent': [...PROCESS_FLAGS, ...MANAGER_FLAGS, ...WORKER_FLAGS],
  'quorate manager': [...PROCESS_FLAGS, ...MANAGER_FLAGS],
  'quorate worker': [...PROCESS_FLAGS, ...WORKER_FLAGS, '--managers', '--node'],
  'quorate run': [...TASK_FLAGS, '--id', '--quiet', ...FILE_FLAGS],
  'quorate submit': [...TASK_FLAGS, '--id', '--priority', '--delay', '--wait'],
  'quorate tasks': LIST_FLAGS,
  'quorate tasks ls': LIST_FLAGS,
  'quorate tasks show': ['--managers', '--json'],
  'quorate cancel': [...FILTER_FLAGS, '--reason', '--force'],
  'quorate retry': [...FILTER_FLAGS, '--dependents', '--fresh', '--after-rollback'],
  'quorate update': [...FILTER_FLAGS, '--priority', '--run-at', '--now'],
  'quorate schedules add': [...TASK_FLAGS, '--cron', '--time-zone', '--every', '--at', '--overlap'],
};

/** If the command is listed in `MAIN_FLAGS`, shortens its help and adds the flag `--help-all`. */
export function shortenHelp(command: Command): void {
  const mainFlags = MAIN_FLAGS[getFullName(command)];
  // The commands that the user has not named are only placeholders without options (program.ts).
  const isLoaded = command.options.length > 0;
  if (mainFlags === undefined || !isLoaded) return;

  const total = command.options.filter(({ hidden }) => !hidden).length;
  command
    .helpOption('-h, --help', 'show the most common flags')
    .option('--help-all', `show all ${total} flags`)
    .on('option:help-all', () => command.configureHelp({}).help());

  const shownFlags = new Set([...mainFlags, '--help', '--help-all']);
  command.configureHelp({
    formatHelp(_, helper) {
      const shown = helper.visibleOptions(command).filter(({ long = '' }) => shownFlags.has(long));
      // Commander creates a new helper for each use, so this affects only the text of the help.
      helper.visibleOptions = () => shown;
      return Help.prototype.formatHelp.call(helper, command, helper);
    },
  });
}
