import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import { type ErrorCode, QuorateError } from '../../protocol/errors.js';
import { formatManagerRole } from '../../protocol/manager-text.js';
import type { ManagersResponse, ManagerView } from '../../protocol/schemas/managers.js';
import { sleep, systemClock } from '../../shared/clock.js';
import { updateContextManagers } from '../../terminal/contexts.js';
import { EXIT, ExitError, formatErrorMessage } from '../../terminal/exit.js';
import {
  formatDuration,
  printJson,
  printList,
  printResult,
  printStderr,
} from '../../terminal/output.js';
import { baseUrlFor } from '../../terminal/token-file.js';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  resolveTarget,
  withClient,
} from '../lib/command.js';
import { parseDurationFlag, parseId, parseManagerAddresses } from '../lib/parse.js';
import { column, formatItems, numberColumn } from '../lib/table.js';

const POLL_MS = 200;

/**
 * An `expected` manager has not joined yet. `silentMs` is how long the leader has had no connection
 * to a manager, and is 0 while there is a connection.
 */
const isConnected = ({ role, silentMs }: ManagerView): boolean =>
  role !== 'expected' && silentMs === 0;

export function command(): Command {
  const managers = createListCommand(
    'managers',
    'Without a subcommand, the command lists the managers of the cluster.',
  ).action(async (flags: ClusterFlags) => {
    await withClient(flags, async (client) => {
      const response = await client.managers.getMembership();
      // Refresh the stored login, so that later commands know the current managers.
      updateContextManagers(
        response.managers.filter(({ role }) => role !== 'replaced').map(({ api }) => api),
      );
      printList(flags, response.managers, () => formatManagers(response));
    });
  });

  return managers
    .addCommand(add())
    .addCommand(remove())
    .addCommand(promote())
    .addCommand(demote())
    .addCommand(transfer())
    .addCommand(address())
    .addCommand(okToStop());
}

interface ManagerChange {
  readonly description: string;
  /** Asks the cluster for the change, and returns what --json prints. */
  request(client: Client, name: string): Promise<object>;
  /** Waits until the change has taken effect, and returns the text for the user. */
  awaitEffect(client: Client, name: string): Promise<string>;
}

function createManagerCommand(
  commandName: string,
  { description, request, awaitEffect }: ManagerChange,
): Command {
  return createClusterCommand(commandName, description)
    .argument('<name>', 'the manager')
    .action(async (name: string, flags: ClusterFlags) => {
      await withClient(flags, async (client) => {
        const view = await request(client, parseId(name, 'manager'));
        printResult(flags, view, await awaitEffect(client, name));
      });
    });
}

/** Waits until `isDone` returns true, or the client times out. The change continues in any case. */
async function waitForMembership(
  client: Client,
  isDone: (response: ManagersResponse) => boolean,
): Promise<ManagersResponse> {
  const deadlineAt = systemClock.nowMs() + client.timeoutMs;
  for (;;) {
    const response = await client.managers.getMembership();
    if (isDone(response)) return response;

    if (systemClock.nowMs() > deadlineAt) {
      printStderr(
        formatErrorMessage(
          'membershipChangeInProgress',
          'the change was accepted, but is not finished yet; check it with quorate managers',
        ),
      );
      throw new ExitError(EXIT.failed);
    }
    await sleep(systemClock, POLL_MS);
  }
}

/** Two voters tolerate no failure, and the cluster now depends on two machines instead of one. */
function warnOfTwoVoters({ managers }: ManagersResponse): void {
  const voters = managers.filter(({ role }) => role === 'leader' || role === 'follower');
  if (voters.length !== 2) return;

  const names = voters.map(({ name }) => name).join(' and ');
  printStderr(
    `warning: only ${names} vote now, so the next failure of a manager will stop the cluster. Add or promote a third manager`,
  );
}

const remove = (): Command =>
  createManagerCommand('remove', {
    description: 'Remove a manager from the cluster for good. Its data stays on its disk.',
    request: async (client, name) => {
      await client.managers.delete(name);
      return { name, removed: true };
    },
    awaitEffect: async (client, name) => {
      const isGone = (response: ManagersResponse): boolean =>
        response.managers.every((manager) => manager.name !== name);
      warnOfTwoVoters(await waitForMembership(client, isGone));
      return `${name} was removed from the cluster; its process ends by itself. With TLS, clients still trust the keys on its disk: wipe it, or follow docs/operations/stolen-disk.md`;
    },
  });

const promote = (): Command =>
  createManagerCommand('promote', {
    description:
      'Turn a learner into a follower as soon as it has caught up with the log. Unlike a learner, a follower votes.',
    request: (client, name) => client.managers.promote(name),
    awaitEffect: async (client, name) => {
      await waitForMembership(client, ({ managers: all }) =>
        all.some(
          (manager) => manager.name === name && ['follower', 'leader'].includes(manager.role),
        ),
      );
      return `${name} votes`;
    },
  });

const demote = (): Command =>
  createManagerCommand('demote', {
    description:
      'Turn a manager into a learner. A learner still receives all log entries, but does not vote.',
    request: (client, name) => client.managers.demote(name),
    awaitEffect: async (client, name) => {
      const isLearner = (response: ManagersResponse): boolean =>
        response.managers.some((manager) => manager.name === name && manager.role === 'learner');
      warnOfTwoVoters(await waitForMembership(client, isLearner));
      return `${name} is a learner`;
    },
  });

const transfer = (): Command =>
  createManagerCommand('transfer', {
    description: 'Hand leadership to this manager.',
    request: (client, name) => client.managers.transferLeadership(name),
    awaitEffect: async (_client, name) => `${name} leads`,
  });

/** Only prints commands, because a new manager joins by itself when it starts. */
const add = (): Command =>
  createClusterCommand(
    'add',
    'Print the commands that add a new manager. Run those commands on the machine of the new manager.',
  )
    .argument('<name>', 'the name of the new manager')
    .action(async (provided: string, flags: ClusterFlags) => {
      const name = parseId(provided, 'manager');
      await withClient(flags, async (client) => {
        const managers = await client.managers.list();
        const namesake = managers.find((manager) => manager.name === name && isConnected(manager));
        if (namesake !== undefined)
          throw new QuorateError(
            'nameConflict',
            `${name} is alive at ${namesake.api}. Choose another name`,
          );

        const through =
          managers.find(({ role }) => role === 'leader') ?? managers.find(isConnected);
        // If this command needs a token, the new manager needs one with the role manager.
        const token =
          resolveTarget(flags).credentials.token === undefined ? '' : ' --token-file FILE';
        const commands = [
          `quorate join ${through?.api.replace(/^https?:\/\//, '')} --data-dir DIRECTORY${token}`,
          `quorate manager --data-dir DIRECTORY --name ${name} --listen HOST:PORT`,
        ];
        printResult(flags, { commands }, commands.join('\n'));
      });
    });

const address = (): Command =>
  createClusterCommand(
    'address',
    'Change the address at which the other managers reach a manager. You do not need this if the manager restarts with a new address, because it then reports the address itself.',
  )
    .argument('<name>', 'the manager')
    .argument('<api>', 'HOST:PORT of its API')
    .argument('<peer>', 'HOST:PORT for the other managers')
    .action((name: string, api: string, peer: string, flags: ClusterFlags) =>
      withClient(flags, async (client) => {
        const id = parseId(name, 'manager');
        const baseUrl = baseUrlFor(resolveTarget(flags).credentials);
        const [url = ''] = parseManagerAddresses(api, 'API', baseUrl);
        const view = await client.managers.move(id, { api: url, peer });
        const text = `${name} is reached at ${view.api} and, by the other managers, at ${view.peer}`;
        printResult(flags, view, text);
      }),
    );

const okToStop = (): Command =>
  createClusterCommand(
    'ok-to-stop',
    'Check whether the cluster will keep working if this manager stops now. The command exits with 0 if it will, and otherwise with 1. Use it during a rolling restart.',
  )
    .argument('<name>', 'the manager')
    .option('--wait <duration>', 'wait up to this long until it is safe to stop', '0s')
    .action(async (name: string, flags: ClusterFlags & { readonly wait: string }) => {
      const deadlineAt = systemClock.nowMs() + parseDurationFlag(flags.wait, '--wait');
      await withClient(flags, async (client) => {
        const id = parseId(name, 'manager');
        let response = await client.managers.okToStop(id);
        while (!response.ok && systemClock.nowMs() < deadlineAt) {
          await sleep(systemClock, POLL_MS);
          response = await client.managers.okToStop(id);
        }

        if (response.ok) return printResult(flags, response, `${name} may stop`);

        const code = (response.code ?? 'quorumAtRisk') as ErrorCode;
        if (flags.json === true) printJson(response);
        else printStderr(formatErrorMessage(code, response.reason ?? 'not now'));
        throw new ExitError(EXIT.failed);
      });
    });

function formatLog({ lag, silentMs }: ManagerView): string {
  if (silentMs > 0) return `no contact for ${formatDuration(silentMs)}`;
  if (lag === null) return '';
  return lag === 0 ? 'up to date' : `${lag} behind`;
}

function formatManagers({ managers, open: acceptsWork }: ManagersResponse): string {
  const text = formatItems(managers, [
    column('NAME', ({ name }) => name),
    column('ROLE', formatManagerRole),
    column('ADDRESS', ({ api }) => api),
    column('LOG', formatLog),
    numberColumn('SERVER', ({ serverId }) => String(serverId)),
    column('LABELS', ({ labels }) =>
      Object.entries(labels)
        .map(([label, value]) => `${label}=${value}`)
        .join(','),
    ),
  ]);
  return acceptsWork
    ? text
    : `${text}\nThe cluster is being bootstrapped: no work is accepted before three managers vote.`;
}
