import { Command } from 'commander';

type Action = Parameters<Command['action']>[0];

/**
 * A command that lists things when it has no argument. Its action also serves the subcommand `ls`
 * and, if it takes an `[id]` or `[name]`, the subcommand `show`, which reaches a thing that is
 * named like a subcommand. Declare the argument and the options before the action.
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
    // Commander gives an option to the parent that knows it, also after the subcommand.
    const run = (id?: string) =>
      this.#action?.call(this, ...(argument === undefined ? [] : [id]), this.opts(), this);

    this.#addSubcommand('ls', `List them, as quorate ${this.name()} does.`)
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
