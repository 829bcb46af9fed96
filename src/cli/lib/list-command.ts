import { Command } from 'commander';
import { shell } from '../../model/text/shell.ts';
import { type JsonFlag, print, printJson, printStderr } from '../../terminal/output.ts';

type Action = Parameters<Command['action']>[0];

/**
 * A command such as `quorate queues`, which lists things when it has no argument.
 *
 * It gets two subcommands that run the same action. `queues ls` is the same as `queues`. If the
 * command takes an `[id]` or `[name]`, `queues show mail` is the same as `queues mail`. The user
 * needs `show` for a queue that is named like a subcommand, such as `pause`.
 *
 * Declare the argument and the options before the action.
 */
export class ListCommand extends Command {
  #action: Action | undefined;

  override action(action: Action): this {
    if (this.#action === undefined) this.#addSubcommands();
    this.#action = action;
    return super.action(action);
  }

  #addSubcommands(): void {
    const [argument] = this.registeredArguments;
    // If the parent knows an option, commander gives the option to the parent, even if it comes
    // after the subcommand.
    const run = (id?: string) => {
      const args = argument === undefined ? [] : [id];
      return this.#action?.call(this, ...args, this.opts(), this);
    };

    this.#addSubcommand('ls', shell`List them, as quorate ${this.name()} does.`)
      .alias('list')
      .action(() => run());
    if (argument?.name() === 'id' || argument?.name() === 'name')
      this.#addSubcommand('show', 'Show one, also if it is named like a subcommand.')
        .argument(`<${argument.name()}>`, argument.description)
        .action((id: string) => run(id));
  }

  /** The subcommand has our options, for its help and for completion. */
  #addSubcommand(name: string, description: string): Command {
    const subcommand = this.command(name).description(description);
    for (const option of this.options) subcommand.addOption(option);
    return subcommand;
  }
}

/** The limit of a list with which `printFirst` can tell whether there are more than `max` items. */
export const toListLimit = (max: number): { limit?: number } =>
  Number.isFinite(max) ? { limit: max + 1 } : {};

/**
 * Prints the first `max` items: as JSON while they arrive, or else as text at the end. Returns
 * whether there are more.
 */
export async function printFirst<Item>(
  { json }: JsonFlag,
  items: AsyncIterable<Item>,
  max: number,
  format: (items: readonly Item[]) => string,
  ifEmpty?: string,
): Promise<boolean> {
  const found: Item[] = [];
  let count = 0;
  for await (const item of items) {
    count += 1;
    if (count > max) break;
    if (json === true) printJson(item);
    else found.push(item);
  }

  if (found.length > 0) print(format(found));
  else if (json !== true && ifEmpty !== undefined) printStderr(ifEmpty);
  return count > max;
}
