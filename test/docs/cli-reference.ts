/**
 * Renders docs/reference/cli-reference.md from the definitions that `--help` uses. Flags that
 * several commands share are listed once, and each of those commands links to the list.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Command, Help, Option } from 'commander';
import { COMMANDS, loadCommand } from '../../src/cli/commands.ts';
import { TUNING_GROUP } from '../../src/cli/lib/config/configuration.ts';
import { markPreview } from '../../src/cli/preview.ts';
import { packageRoot } from '../support/package-root.ts';

/** Each group has the flags that are the same in these commands, and are in no earlier group. */
const FLAG_GROUPS = {
  'Connection flags': ['status', 'submit'],
  'Task flags': ['run', 'submit', 'schedules add'],
  'Filter flags': ['tasks', 'cancel', 'retry', 'update', 'delete'],
  'Submit flags': ['run', 'submit'],
  'Rollout flags': ['services scale', 'services restart'],
  'Store flags': ['backup list', 'restore'],
  'Backup flags': ['backup verify', 'restore'],
  'Logging flags': ['agent', 'manager', 'worker'],
  'Manager flags': ['agent', 'manager'],
  'Worker flags': ['agent', 'worker'],
};

/** Nearly every command accepts this group, so the page names the commands that do not. */
const USUAL_GROUP = 'Connection flags';

/** Matches the description of an argument that says no more than the usage line, like `the queue`. */
const OBVIOUS_ARGUMENT = /^the \w+$/;

/** A row up to this length is quicker to read again than to look up. */
const MAX_REPEATED_LENGTH = 80;

interface Section {
  /** Such as `schedules add`. */
  readonly path: string;
  readonly command: Command;
  /** The list items of the flags that have not been moved to a group. */
  flagRows: string[];
  readonly groupTitles: string[];
}

const renderRow = (term: string, description: string): string => `- \`${term}\`: ${description}`;

const getTerm = (row: string): string => /`(.*?)`/.exec(row)?.[1] ?? '';

/** Leaves out the list of choices if the description already explains each of them. */
function describeOption(help: Help, option: Option): string {
  const text = help.optionDescription(option);
  const words = option.description.split(/\W+/);
  const explainsChoices = option.argChoices?.every((choice) => words.includes(choice));
  return explainsChoices ? text.replace(/ \(choices: [^:]*\)$/, '') : text;
}

function listSections(command: Command, path: string): Section[] {
  const help = command.createHelp();
  const flagRows = command.options
    .filter(({ hidden, helpGroupHeading }) => !hidden && helpGroupHeading !== TUNING_GROUP)
    .map((option) => {
      const suffix = option.mandatory ? ' (required)' : '';
      return renderRow(option.flags, describeOption(help, option) + suffix);
    });

  const children = command.commands
    .filter((child) => !['ls', 'show'].includes(child.name()))
    .flatMap((child) => listSections(child, `${path} ${child.name()}`));
  return [{ path, command, flagRows, groupTitles: [] }, ...children];
}

/** Takes a group's rows out of every section that has all of those rows, and returns the rows. */
function extractGroup(sections: Section[], title: string, paths: readonly string[]): string[] {
  const groupRows = sections
    .filter(({ path }) => paths.includes(path))
    .map(({ flagRows }) => flagRows)
    .reduce((shared, rows) => shared.filter((row) => rows.includes(row)));
  if (groupRows.length === 0) throw new Error(`${paths.join(', ')} have no flags in common`);

  for (const section of sections) {
    if (!groupRows.every((row) => section.flagRows.includes(row))) continue;
    section.flagRows = section.flagRows.filter((row) => !groupRows.includes(row));
    section.groupTitles.push(title);
  }
  return groupRows;
}

function renderSection({ path, command, flagRows, groupTitles }: Section): string[] {
  const blocks = [`## ${path}`];
  const usage = command.usage().replace('[options] ', '');
  if (command.registeredArguments.length > 0) blocks.push(`\`quorate ${path} ${usage}\``);
  const isPreview = COMMANDS.some(({ name, preview }) => name === path && preview);
  blocks.push(`${isPreview ? '**Preview.** ' : ''}${command.description()}`);

  const links = groupTitles
    .filter((title) => title !== USUAL_GROUP)
    .map((title) => title.toLowerCase())
    .map((title) => `[${title}](#${title.replaceAll(' ', '-')})`);
  if (links.length > 0) blocks.push(`Accepts the ${new Intl.ListFormat('en-GB').format(links)}.`);

  const help = command.createHelp();
  const argumentRows = command.registeredArguments
    .filter((argument) => !OBVIOUS_ARGUMENT.test(help.argumentDescription(argument)))
    .map((argument) => renderRow(argument.name(), help.argumentDescription(argument)));
  const rows = [...argumentRows, ...flagRows];
  if (rows.length > 0) blocks.push(rows.join('\n'));

  return blocks;
}

/** Only names a flag if task-options.md describes the option that has the same name. */
function renderTaskFlags(rows: readonly string[]): string[] {
  const page = readFileSync(join(packageRoot(), 'docs/reference/task-options.md'), 'utf8');
  const isDescribed = (row: string): boolean => {
    const flag = /^- `--([\w-]+)/.exec(row)?.[1] ?? '';
    const option = flag.replace(/-(\w)/g, (_, letter: string) => letter.toUpperCase());
    const takesObviousValue = /^- `\S+( <(n|name|duration)>)?`/.test(row);
    return takesObviousValue && page.includes(`\n| \`${option}\` |`);
  };

  const terms = rows.filter(isDescribed).map((row) => `\`${getTerm(row)}\``);
  return [
    `These flags set the [task options](task-options.md) with the same names: ${terms.join(', ')}. The other flags are:`,
    rows.filter((row) => !isDescribed(row)).join('\n'),
  ];
}

/** If an earlier command has the same flag with a long description, links to that command instead. */
function linkRepeatedFlags(sections: readonly Section[]): void {
  const firstPaths = new Map<string, string>();
  for (const section of sections) {
    section.flagRows = section.flagRows.map((row) => {
      const path = firstPaths.get(row);
      if (path === undefined) firstPaths.set(row, section.path);
      if (path === undefined || row.length <= MAX_REPEATED_LENGTH) return row;
      return renderRow(getTerm(row), `see [${path}](#${path.replaceAll(' ', '-')})`);
    });
  }
}

function describeTuning(sections: readonly Section[]): string {
  const { command } = sections.find(({ path }) => path === 'manager') as Section;
  const flags = command.options
    .filter(({ hidden, helpGroupHeading }) => !hidden && helpGroupHeading === TUNING_GROUP)
    .map(({ long }) => `\`${long}\``);
  return `\`quorate manager --help-all\` describes the limits and times that rarely need to change: ${flags.join(', ')}. The other flags are:`;
}

function describeExceptions(sections: readonly Section[]): string {
  const paths = sections
    .filter(({ groupTitles }) => !groupTitles.includes(USUAL_GROUP))
    .map(({ path }) => `\`${path}\``);
  return `Every command accepts these flags, except ${new Intl.ListFormat('en-GB').format(paths)}.`;
}

export async function renderCliReference(): Promise<string> {
  const sections: Section[] = [];
  for (const entry of COMMANDS)
    sections.push(
      ...listSections(markPreview(await loadCommand(entry), entry.preview), entry.name),
    );

  const groupBlocks: string[] = [];
  for (const [title, paths] of Object.entries(FLAG_GROUPS)) {
    const rows = extractGroup(sections, title, paths);
    groupBlocks.push(`### ${title}`);
    if (title === 'Manager flags') groupBlocks.push(describeTuning(sections));
    if (title === USUAL_GROUP) groupBlocks.push(describeExceptions(sections));
    groupBlocks.push(...(title === 'Task flags' ? renderTaskFlags(rows) : [rows.join('\n')]));
  }

  linkRepeatedFlags(sections);

  const blocks = [
    '# CLI reference',
    'Generated by `make docs`; do not edit. [cli.md](cli.md) explains the commands, values and exit codes, and the subcommands [`ls` and `show`](cli.md#listing-and-showing). The [flags that several commands share](#common-flags) are listed once, at the end of this page. Nearly every command accepts the [connection flags](#connection-flags).',
    ...sections.flatMap(renderSection),
    '## Common flags',
    ...groupBlocks,
  ];
  return `${blocks.join('\n\n')}\n`;
}
