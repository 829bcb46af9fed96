import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { shell } from '../../model/text/shell.ts';
import { type ErrorCode, QuorateError } from '../../protocol/errors.ts';
import type { ManagersResponse, ManagerView } from '../../protocol/schemas/managers.ts';
import { formatManagerLog, formatManagerRole } from '../../protocol/text/managers.ts';
import { sleep, systemClock } from '../../shared/clock.ts';
import { updateContextManagers } from '../../terminal/contexts.ts';
import { EXIT, ExitError, formatErrorMessage } from '../../terminal/exit.ts';
import { failWith, printJson, printList, printResult, printStderr } from '../../terminal/output.ts';
import { baseUrlFor } from '../../terminal/token-file.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  resolveTarget,
  withClient,
} from '../lib/command.ts';
import { parseDurationFlag, parseId, parseManagerAddresses } from '../lib/flags/parse.ts';
import { column, formatItems, numberColumn } from '../lib/text/table.ts';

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

/**
 * `change` waits until the change has taken effect. It returns what --json prints, and the text for
 * the user.
 */
const createManagerCommand = (
  verb: string,
  description: string,
  change: (client: Client, name: string) => Promise<{ view: object; text: string }>,
): Command =>
  createClusterCommand(verb, description)
    .argument('<name>', 'the manager')
    .action((name: string, flags: ClusterFlags) =>
      withClient(flags, async (client) => {
        const { view, text } = await change(client, parseId(name, 'manager'));
        printResult(flags, view, text);
      }),
    );

/**
 * Waits until the manager has one of these roles, or is gone if there are none. If the client times
 * out first, the change continues all the same.
 */
async function waitForRole(
  client: Client,
  name: string,
  roles: readonly ManagerView['role'][],
): Promise<ManagersResponse> {
  const deadlineAt = systemClock.nowMs() + client.timeoutMs;
  for (;;) {
    const response = await client.managers.getMembership();
    const own = response.managers.filter((manager) => manager.name === name);
    const isDone =
      roles.length === 0 ? own.length === 0 : own.some(({ role }) => roles.includes(role));
    if (isDone) return response;

    if (systemClock.nowMs() > deadlineAt)
      failWith(
        formatErrorMessage(
          'membershipChangeInProgress',
          'the change was accepted, but is not finished yet; check it with quorate managers',
        ),
      );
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
  createManagerCommand(
    'remove',
    'Remove a manager from the cluster for good. Its data stays on its disk.',
    async (client, name) => {
      await client.managers.delete(name);
      warnOfTwoVoters(await waitForRole(client, name, []));
      const text = `${name} was removed from the cluster; its process ends by itself. With TLS, clients still trust the keys on its disk: wipe it, or follow docs/operations/restore.md#a-managers-disk-was-stolen`;
      return { view: { name, removed: true }, text };
    },
  );

const promote = (): Command =>
  createManagerCommand(
    'promote',
    'Turn a learner into a follower as soon as it has caught up with the log. Unlike a learner, a follower votes. The command is refused while the learner cannot be reached. To withdraw an unfinished promotion, demote the manager.',
    async (client, name) => {
      const view = await client.managers.promote(name);
      await waitForRole(client, name, ['follower', 'leader']);
      return { view, text: `${name} votes` };
    },
  );

const demote = (): Command =>
  createManagerCommand(
    'demote',
    'Turn a manager into a learner. A learner still receives all log entries, but does not vote.',
    async (client, name) => {
      const view = await client.managers.demote(name);
      warnOfTwoVoters(await waitForRole(client, name, ['learner']));
      return { view, text: `${name} is a learner` };
    },
  );

const transfer = (): Command =>
  createManagerCommand('transfer', 'Hand leadership to this manager.', async (client, name) => ({
    view: await client.managers.transferLeadership(name),
    text: `${name} leads`,
  }));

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
        const tokenFlag =
          resolveTarget(flags).credentials.token === undefined ? [] : ['--token-file', 'FILE'];
        const address = through?.api.replace(/^https?:\/\//, '') ?? 'ADDRESS';
        const commands = [
          shell`quorate join ${address} --data-dir DIRECTORY ${tokenFlag}`.trimEnd(),
          shell`quorate manager --data-dir DIRECTORY --name ${name} --listen HOST:PORT`,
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

function formatManagers({ managers, open: acceptsWork }: ManagersResponse): string {
  const text = formatItems(managers, [
    column('NAME', ({ name }) => name),
    column('ROLE', formatManagerRole),
    column('ADDRESS', ({ api }) => api),
    column('LOG', formatManagerLog),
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
