/** Marks the preview (docs/stability.md) in the help. commands.ts says which commands belong to it. */
import type { Command } from 'commander';
import { PREVIEW_NOTICE } from '../model/stability.ts';
import { PREVIEW_MARK } from './commands.ts';

/** The preview's flags in stable commands. A flag without a command applies to all commands. */
const PREVIEW_FLAGS: ReadonlySet<string> = new Set([
  // A task's container and volumes
  ...['--image', '--entrypoint', '--mount', '--user', '--network', '--hostname', '--pull'],
  ...['--pull-timeout', '--init', '--shm-size', '--volume'],
  // What a worker offers to containers, services and volumes
  ...['--allow-mount', '--allow-user', '--allow-network', '--allow-ulimit', '--grant'],
  ...['--allow-port', '--allow-service-exec', '--docker-host', '--image-retention'],
  ...['--bind-address', '--port-range', '--volumes'],
  // What is sent with a task, and what comes back
  ...['--send', '--stdin', '--each-line', '--collect', '--output-dir'],
  // Applications, filters and settings
  ...['--prune', '--adopt', '--no-adopt', 'apply --replace'],
  ...['--service', '--undo', '--auto-create-volumes'],
]);

/** Marks the command and all its subcommands if `isPreview` is set, and otherwise only flags. */
export function markPreview(command: Command, isPreview = false): Command {
  // Commander shows this text in the help of the subcommands too.
  if (isPreview) return command.addHelpText('beforeAll', `${PREVIEW_NOTICE}\n`);

  for (const option of command.options) {
    const names = [`${option.long}`, `${command.name()} ${option.long}`];
    // A command shares its options with its subcommands `ls` and `show`.
    const isMarked = option.description.startsWith(PREVIEW_MARK);
    if (!isMarked && names.some((name) => PREVIEW_FLAGS.has(name)))
      option.description = `${PREVIEW_MARK} ${option.description}`;
  }
  for (const child of command.commands) markPreview(child);
  return command;
}
