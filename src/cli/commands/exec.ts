/** `quorate services exec` runs a command in an instance of a service. */
import { constants } from 'node:os';
import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { EXIT, ExitError, formatError, raiseAtExit } from '../../terminal/exit.ts';
import { continueOnOutputError, printJson, printStderr } from '../../terminal/output.ts';
import { resolveId } from '../lib/application-names.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseId, parseOptional } from '../lib/flags/parse.ts';

interface Flags extends ClusterFlags {
  readonly instance?: string;
  readonly tty: boolean;
}

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

export const createExecCommand = (): Command =>
  createClusterCommand(
    'exec',
    "Run a command in an instance of a service, pass stdin to it, and exit with its exit code. The instance's worker must run with --allow-service-exec.",
  )
    .argument('<name>', 'the service')
    .argument('<command...>', 'the program and its arguments, after --')
    .option(
      '--instance <id>',
      'the instance to run the command in (default: the newest healthy instance)',
    )
    .option(
      '-T, --no-tty',
      'do not give the command in a container a terminal, even if stdin and stdout are a terminal',
    )
    .action((id: string, command: string[], flags: Flags) =>
      withClient(flags, async (client) => {
        const serviceId = await resolveId(client, 'service', id);
        process.exitCode = await exec(client, serviceId, command, flags);
      }),
    );

/** Returns the exit code. */
async function exec(client: Client, id: string, command: string[], flags: Flags): Promise<number> {
  const { stdin, stdout, stderr } = process;
  const wantsTerminal = flags.tty && !flags.json;
  const hasTerminal = stdin.isTTY && stdout.isTTY;
  const getSize = () => ({ columns: stdout.columns || 80, rows: stdout.rows || 24 });

  const stop = new AbortController();
  for (const name of SIGNALS)
    process.once(name, () => {
      raiseAtExit(name);
      stop.abort(new ExitError(128 + constants.signals[name]));
    });
  continueOnOutputError('the command is killed');

  try {
    const result = await client.services
      .exec(id, command, {
        instanceId: parseOptional(parseId, flags.instance, '--instance'),
        stdin,
        ...(!flags.json && { stdout, stderr }),
        terminal: wantsTerminal && hasTerminal ? getSize() : undefined,
        onTerminal(resize) {
          stdin.setRawMode(true);
          stdout.on('resize', () => resize(getSize()));
          // In raw mode the input ends only when the terminal is gone.
          stdin.on('end', () => process.emit('SIGHUP'));
        },
        signal: stop.signal,
      })
      .finally(() => {
        if (stdin.isRaw) stdin.setRawMode(false);
        stdin.destroy();
      });
    if (flags.json) printJson(result);
    return result.exitCode;
  } catch (error) {
    // Our own output could not be written, for example because its pipe was closed.
    if ((error as NodeJS.ErrnoException).syscall === 'write') return EXIT.outputFailed;
    if (!(error instanceof QuorateError && error.code === 'execInterrupted')) throw error;
    printStderr(formatError(error));
    return EXIT.lost;
  }
}
