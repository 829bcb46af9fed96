import { type Command, Option } from 'commander';
import { createHttpCall } from '../../client/http-call.js';
import { Client } from '../../client/client.js';
import { dateMs } from '../lib/date.js';
import { ROLES, type Role } from '../../model/access.js';
import type { CreatedToken } from '../../protocol/access-schemas.js';
import { systemRandom, wordOf } from '../../random.js';
import { withPendingSecret } from '../lib/pending-secret.js';
import { newTokenFile, outOption } from '../lib/token-file.js';
import { type ClusterFlags, clusterVerb, collect, merged, withClient } from '../lib/command.js';
import { labelText } from '../lib/describe.js';
import { UsageError } from '../lib/exit.js';
import { duration, note, print, printJson } from '../lib/output.js';
import { durationMs, id, pairs } from '../lib/parse.js';
import { table } from '../lib/table.js';

interface MakeFlags {
  readonly role: Role;
  readonly label?: string[];
  readonly endsIn?: string;
  readonly out?: string;
}

export function command(): Command {
  const tokens = clusterVerb(
    'tokens',
    'List the tokens of the cluster, make one, or revoke one.',
  ).action(async (flags: ClusterFlags) => {
    await withClient(flags, async (client) => {
      const { tokens: found } = await client.listTokens();
      if (flags.json === true) for (const token of found) printJson(token);
      else if (found.length === 0)
        note('no tokens yet; make one with quorate tokens make NAME --role ROLE');
      else
        print(
          table(
            [
              { title: 'ID' },
              { title: 'NAME' },
              { title: 'ROLE' },
              { title: 'MADE' },
              { title: 'ENDS' },
              { title: 'LABELS' },
            ],
            found.map(rowOf),
          ),
        );
    });
  });
  tokens.addCommand(make());
  tokens.addCommand(revoke());
  tokens.addCommand(reset());
  return tokens;
}

function rowOf({
  id: tokenId,
  name,
  role,
  createdAt,
  expiresAt,
  labels = {},
}: Awaited<ReturnType<Client['listTokens']>>['tokens'][number]): string[] {
  const nowMs = dateMs();
  const ends =
    expiresAt === null ? 'never' : expiresAt <= nowMs ? 'over' : `in ${duration(expiresAt - nowMs)}`;
  return [tokenId, name, role, `${duration(nowMs - createdAt)} ago`, ends, labelText(labels)];
}

const make = (): Command =>
  clusterVerb('make', 'Make a token. It is shown only once.')
    .argument('<name>', 'who or what uses the token')
    .addOption(
      new Option('--role <role>', 'what it allows; each one up to admin includes those before it')
        .choices(ROLES)
        .makeOptionMandatory(),
    )
    .option('--ends-in <duration>', 'the token expires after this time (default: never)')
    .option(
      '--label <name=value>',
      'nodes that join with this worker token have exactly these labels; may be repeated',
      collect,
    )
    .addOption(outOption())
    .action(async (name: string, { role, endsIn, label, out }: MakeFlags, self: Command) => {
      const flags = merged(self);
      const expiresAt =
        endsIn === undefined ? null : Math.round(dateMs() + durationMs(endsIn, '--ends-in'));
      const fixed = label === undefined ? {} : { labels: pairs(label, '--label') };
      await withPendingSecret([flags.managers, name, role, endsIn, label], (secret) =>
        withClient(flags, (client) =>
          show(flags.json === true, out, () =>
            client.makeToken({ name: id(name, 'token'), role, expiresAt, ...fixed, secret }),
          ),
        ),
      );
    });

const revoke = (): Command =>
  clusterVerb(
    'revoke',
    'Revoke a token. It stops working at once. Its schedules keep running, and are listed.',
  )
    .argument('<token>', 'its name or id')
    .action(async (which: string, _flags: ClusterFlags, self: Command) => {
      const flags = merged(self);
      await withClient(flags, async (client) => {
        const { tokens } = await client.listTokens();
        const [found, ...others] = tokens.filter(
          (token) => token.name === which || token.id === which,
        );
        if (others.length > 0)
          throw new UsageError(
            `several tokens are named ${which}, because nodes joined with one that has expired: revoke by id (${[found, ...others].map((token) => token?.id).join(', ')})`,
          );
        const answer = await client.revokeToken(found?.id ?? id(which, 'token'));
        if (flags.json === true) printJson(answer);
        else if (answer.schedules === null)
          print(
            `${which} is revoked. The list of its schedules was lost with a response: check quorate schedules`,
          );
        else if (answer.schedules.length === 0) print(`${which} is revoked`);
        else
          print(
            [
              `${which} is revoked. Its schedules remain until you remove them (quorate schedules remove ID):`,
              ...answer.schedules,
            ].join('\n  '),
          );
      });
    });

const reset = (): Command =>
  clusterVerb(
    'reset',
    'Make a new admin token without an old one. Run it on the machine of the leader.',
  )
    .requiredOption(
      '--data <directory>',
      'the data directory of that manager. You must be able to read its files',
    )
    .addOption(outOption())
    .action(
      async ({ data, out }: { readonly data: string; readonly out?: string }, self: Command) => {
        const { readConsoleKey } = await import('../../manager/keys/console.js');
        const key = readConsoleKey(data);
        if (key === null)
          throw new UsageError(
            `--data ${data}: the key of a running manager with --tokens is not there, or you may not read it: run this as the user of the manager`,
          );
        const call = createHttpCall({ token: key.token });
        const client = new Client({
          managers: [key.address],
          timeoutMs: durationMs(merged(self).within, '--within'),
          call,
        });
        try {
          const own = await call.call(
            key.address,
            'getManager',
            { params: {}, query: {}, body: null },
            { timeoutMs: client.timeoutMs },
          );
          const { leader } = await client.leader();
          if (own.kind === 'ok' && leader !== null && own.answer.serverId !== leader.serverId)
            throw new UsageError(
              `the manager of ${data} does not lead: run this on the machine of ${leader.address}`,
            );
          const name = `admin-${wordOf(systemRandom, 4)}`;
          await show(merged(self).json === true, out, () =>
            client.makeToken({ name, role: 'admin', expiresAt: null }),
          );
        } finally {
          await client.close();
          await call.close();
        }
      },
    );

async function show(
  json: boolean,
  out: string | undefined,
  make: () => Promise<CreatedToken>,
): Promise<void> {
  const file = out === undefined ? null : newTokenFile(out);
  const made = await make().catch((error: unknown) => {
    file?.drop();
    throw error;
  });
  const { token, ...rest } = made;
  file?.write(token);
  if (json) printJson(file === null ? made : rest);
  else print(file === null ? token : `token ${made.name} (${made.role}) is in ${out}`);
}
