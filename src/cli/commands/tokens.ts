import { type Command, Option } from 'commander';
import { Client } from '../../client/client.ts';
import { createHttpTransport } from '../../client/transport/http-call.ts';
import type { Leftover } from '../../model/access/credentials.ts';
import { ROLES, type Role } from '../../model/access/credentials.ts';
import { shell } from '../../model/text/shell.ts';
import type { CreatedToken, TokenView } from '../../protocol/schemas/access.ts';
import { withSystemCa } from '../../protocol/token.ts';
import { randomString, systemRandom } from '../../shared/random.ts';
import { UsageError } from '../../terminal/exit.ts';
import { formatDuration, printList, printResult } from '../../terminal/output.ts';
import { createTokenFile, outOption, systemCaOption } from '../../terminal/token-file.ts';
import { withPendingSecret } from '../lib/access/pending-secret.ts';
import { clusterNowMs, fetchClusterClock } from '../lib/cluster-clock.ts';
import {
  type ClusterFlags,
  collect,
  createClusterCommand,
  createListCommand,
  withClient,
} from '../lib/command.ts';
import { parseDurationFlag, parseId, parsePairs } from '../lib/flags/parse.ts';
import { refuseFlags } from '../lib/flags/unused-flags.ts';
import { formatLabels } from '../lib/text/describe.ts';
import { column, formatItems } from '../lib/text/table.ts';

interface CreateFlags extends ClusterFlags {
  readonly role: Role;
  readonly label?: string[];
  readonly queue?: string[];
  readonly host?: string[];
  readonly controlQueues?: boolean;
  readonly ttl?: string;
  readonly systemCa?: boolean;
  readonly out?: string;
}

export function command(): Command {
  const tokens = createListCommand(
    'tokens',
    'Without a subcommand, the command lists the tokens of the cluster.',
  ).action(async (flags: ClusterFlags) => {
    const found = await withClient(flags, (client) => client.tokens.list());
    const ifEmpty = 'no tokens yet; create one with quorate tokens create NAME --role ROLE';
    printList(flags, found, formatTokens, ifEmpty);
  });
  tokens.addCommand(create());
  tokens.addCommand(revoke());
  tokens.addCommand(reset());
  return tokens;
}

function formatTokens(tokens: readonly TokenView[]): string {
  const nowMs = clusterNowMs();
  const formatExpiry = ({ expiresAt }: TokenView): string => {
    if (expiresAt === null) return 'never';
    return expiresAt <= nowMs ? 'expired' : `in ${formatDuration(expiresAt - nowMs)}`;
  };

  return formatItems(tokens, [
    column('ID', ({ id }) => id),
    column('NAME', ({ name }) => name),
    column('ROLE', ({ role, controlsQueues }) =>
      controlsQueues ? `${role}+control-queues` : role,
    ),
    column('CREATED', ({ createdAt }) => `${formatDuration(nowMs - createdAt)} ago`),
    column('EXPIRES', formatExpiry),
    column('LABELS', ({ labels = {} }) => formatLabels(labels)),
    column('QUEUES', ({ queues }) => queues?.join(',') ?? 'all'),
    // Only a token that is limited to some queues is also limited to some hosts.
    column('HOSTS', ({ queues, hosts = [] }) => (queues ? hosts.join(',') || 'none' : 'all')),
  ]);
}

const create = (): Command =>
  createClusterCommand('create', 'Create a token. It is shown only once.')
    .argument('<name>', 'who or what uses the token')
    .addOption(
      new Option(
        '--role <role>',
        'what the token allows. Each role up to admin includes the roles listed before it',
      )
        .choices(ROLES)
        .makeOptionMandatory(),
    )
    .option('--ttl <duration>', 'the token expires after this time (default: never)')
    .option(
      '--label <name=value>',
      'nodes that join with this worker token will have exactly these labels; may be repeated',
      collect,
    )
    .option(
      '--queue <pattern>',
      "limit the token to these queues and handlers. Give a name, or a prefix like 'billing-*'; may be repeated",
      collect,
    )
    .option(
      '--host <name>',
      "with --queue: a host name that the token may use in the routes of services, or all names below a domain, like '*.billing.example'; may be repeated",
      collect,
    )
    .option(
      '--control-queues',
      'the token may also pause and resume its queues and their groups, and update their limits. For the roles read, submit and execute',
    )
    .addOption(systemCaOption())
    .addOption(outOption())
    .action(async (name: string, flags: CreateFlags) => {
      const { role, ttl, label, queue, host, controlQueues } = flags;
      const ttlMs = ttl === undefined ? null : parseDurationFlag(ttl, '--ttl');
      const nodeLabels = label === undefined ? {} : { labels: parsePairs(label, '--label') };

      const requestToken = async (client: Client, secret: string): Promise<CreatedToken> => {
        if (ttlMs !== null) await fetchClusterClock(client);
        const expiresAt = ttlMs === null ? null : Math.round(clusterNowMs() + ttlMs);

        const created = await client.tokens.create({
          name: parseId(name, 'token'),
          role,
          expiresAt,
          ...nodeLabels,
          ...(queue && { queues: queue }),
          ...(host && { hosts: host }),
          ...(controlQueues && { controlsQueues: true }),
          secret,
        });
        return flags.systemCa ? { ...created, token: withSystemCa(created.token) } : created;
      };

      // The command chooses the token's secret, and keeps it on disk until the outcome is known. If
      // the response is lost, repeating the same command therefore gets the same token.
      const commandIdentity = [flags.managers, name, role, ttl, label, queue, host, controlQueues];
      await withPendingSecret(commandIdentity, (secret) =>
        withClient(flags, (client) => deliverToken(flags, () => requestToken(client, secret))),
      );
    });

const revoke = (): Command =>
  createClusterCommand(
    'revoke',
    'Revoke a token. The token stops working at once. The services, schedules and tasks that the token has stored keep running, and the command lists them.',
  )
    .argument('<token>', 'the name or id of the token')
    .action(async (which: string, flags: ClusterFlags) => {
      await withClient(flags, async (client) => {
        const tokens = await client.tokens.list();
        const matches = tokens.filter((token) => token.name === which || token.id === which);
        const ids = matches.map(({ id }) => id);
        if (ids.length > 1)
          throw new UsageError(
            `several tokens are named ${which}, because an expired one still has nodes or schedules: revoke by id (${ids.join(', ')})`,
          );

        const id = ids[0] ?? parseId(which, 'token');
        const response = await client.tokens.revoke(id);
        printResult(flags, response, () => formatRevocation(which, id, response));
      });
    });

type Revocation = Awaited<ReturnType<Client['tokens']['revoke']>>;

const MAX_PRINTED_TASKS = 20;

const LEFTOVER_HEADINGS: Record<Leftover['runs'], string> = {
  now: 'These keep running until you replace, remove or cancel them:',
  withDeployment:
    'A deployment can still put these into effect. To prevent that, deploy a file that you trust, and wait until it has succeeded:',
  afterRollback: 'A rollback would bring back what the token has stored for these:',
};

const LEFTOVER_NOUNS: Record<Leftover['kind'], string> = {
  service: 'service',
  schedule: 'schedule',
  task: 'task',
  backupCommands: 'the backup commands of volume',
  rollback: 'the rollback of application',
};

function formatRevocation(token: string, id: string, revocation: Revocation): string {
  if (revocation.schedules === null)
    return `${token} is revoked. The list of its schedules was lost with a response: check quorate schedules`;

  const { leftovers, unlistedTasks } = revocation;
  if (leftovers.length === 0) return `${token} is revoked`;

  const unprinted = new Set(
    leftovers.filter(({ kind }) => kind === 'task').slice(MAX_PRINTED_TASKS),
  );
  const sections = Object.entries(LEFTOVER_HEADINGS).flatMap(([moment, heading]) => {
    const lines = leftovers
      .filter((leftover) => leftover.runs === moment && !unprinted.has(leftover))
      .map((leftover) => `${LEFTOVER_NOUNS[leftover.kind]} ${leftover.id}`);
    if (moment === 'now' && unprinted.size > 0)
      lines.push(`and ${unprinted.size + unlistedTasks} more tasks: see --json`);
    return lines.length === 0 ? [] : [heading, ...lines].join('\n  ');
  });

  return [
    `${token} is revoked, but what it has stored remains.`,
    ...sections,
    shell`To see this list again: quorate tokens revoke ${id}`,
  ].join('\n');
}

const reset = (): Command =>
  createClusterCommand(
    'reset',
    "Create a new admin token when you have no working admin token. Run this command on the leader's machine.",
  )
    .requiredOption(
      '--data-dir <directory>',
      'the data directory of the leader. You must be able to read its files',
    )
    .addOption(outOption())
    .hook('preAction', (self) =>
      refuseFlags(self, ['--managers', '--token-file'], 'does not apply: reset uses --data-dir'),
    )
    .action(async (flags: ClusterFlags & { readonly dataDir: string; readonly out?: string }) => {
      const { dataDir } = flags;
      // The console key is an admin token in the data directory, which only that manager accepts.
      const { readConsoleKey } = await import('../../manager/keys/console-key.ts');
      const key = readConsoleKey(dataDir);
      if (key === null)
        throw new UsageError(
          `--data-dir ${dataDir}: the key of a running manager with --tokens is not there, or you may not read it: run this as the user of the manager`,
        );

      const transport = createHttpTransport({ token: key.token });
      const client = new Client({
        managers: [key.address],
        requestTimeout: parseDurationFlag(flags.requestTimeout, '--request-timeout'),
        transport,
      });

      try {
        await requireLeadership(client, transport, key.address, dataDir);
        const name = `admin-${randomString(systemRandom, 4)}`;
        await deliverToken(flags, () =>
          client.tokens.create({ name, role: 'admin', expiresAt: null }),
        );
      } finally {
        await client.close();
        await transport.close();
      }
    });

/** Only the leader can create a token, and it would not accept another manager's console key. */
async function requireLeadership(
  client: Client,
  transport: ReturnType<typeof createHttpTransport>,
  address: string,
  dataDir: string,
): Promise<void> {
  // The client would go on to the leader, so the transport asks this manager directly.
  const own = await transport.call(
    address,
    'getManager',
    { params: {}, query: {}, body: null },
    { timeoutMs: client.timeoutMs },
  );
  const { leader } = await client.cluster.getLeader();
  const hasOtherLeader =
    own.kind === 'ok' && leader !== null && own.response.serverId !== leader.serverId;
  if (hasOtherLeader)
    throw new UsageError(
      `the manager of ${dataDir} does not lead: run this on the machine of ${leader.address}`,
    );
}

/**
 * Creates a token, and prints it or writes it to --out. A token is shown only once, so the file is
 * opened first: if that fails, no token is created and then lost.
 */
async function deliverToken(
  { json, out }: Pick<CreateFlags, 'json' | 'out'>,
  requestToken: () => Promise<CreatedToken>,
): Promise<void> {
  const file = out === undefined ? null : createTokenFile(out);
  const created = await requestToken().catch((error: unknown) => {
    file?.drop();
    throw error;
  });

  const { token, ...rest } = created;
  file?.write(token);
  if (file === null) printResult({ json }, created, token);
  else printResult({ json }, rest, `token ${created.name} (${created.role}) is in ${out}`);
}
