import { X509Certificate } from 'node:crypto';
import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import { fingerprintOf } from '../../client/fetch-ca.js';
import { parseToken } from '../../protocol/token.js';
import { type ClusterFlags, clusterVerb, entryOf, merged, withClient } from '../lib/command.js';
import { UsageError } from '../lib/exit.js';
import { note, print, printJson } from '../lib/output.js';
import { table } from '../lib/table.js';
import type { Pass } from '../lib/token-file.js';

export function command(): Command {
  const authority = clusterVerb(
    'authority',
    'Show the authorities that sign the certificates of managers and workers.',
  ).action((flags: ClusterFlags) => show(flags, (client) => client.authorities()));
  authority.addCommand(
    clusterVerb(
      'change',
      'Create a new authority, which signs from now on. Certificates of the earlier ones stay valid.',
    ).action((_flags: ClusterFlags, self: Command) =>
      show(merged(self), (client) => client.changeAuthority()),
    ),
  );
  authority.addCommand(
    clusterVerb(
      'drop',
      'Remove all authorities but the newest. Tokens that name an older one cannot be used for a first contact any more.',
    ).action((_flags: ClusterFlags, self: Command) => {
      const flags = merged(self);
      return show(flags, async (client) => {
        refuseToLockOut(entryOf(flags).pass, (await client.authorities()).certificates);
        return client.pruneCas();
      });
    }),
  );
  return authority;
}

/** Without the authority that its token names, this command could not connect any more. */
function refuseToLockOut({ token }: Pass, certificates: readonly string[]): void {
  const named = token === undefined ? null : (parseToken(token)?.authority ?? null);
  const newest = certificates.at(-1);
  if (named === null || newest === undefined || fingerprintOf(newest) === named) return;
  throw new UsageError(
    'your token names an authority that would be removed, and would not work any more: first make a new token with quorate tokens make NAME --role admin --out FILE, and log in with it',
  );
}

async function show(
  flags: ClusterFlags,
  ask: (client: Client) => Promise<{ readonly certificates: readonly string[] }>,
): Promise<void> {
  await withClient(flags, async (client) => {
    const { certificates } = await ask(client);
    const rows = certificates.map((text, at) => {
      const { fingerprint256, validFrom, validTo } = new X509Certificate(text);
      return {
        fingerprint: fingerprint256,
        since: validFrom,
        until: validTo,
        signs: at === certificates.length - 1,
        certificate: text,
      };
    });
    if (flags.json === true) for (const row of rows) printJson(row);
    else if (rows.length === 0)
      note('this cluster has no authority, because its managers do not use TLS');
    else
      print(
        table(
          [
            { title: 'SIGNS' },
            { title: 'SINCE' },
            { title: 'UNTIL' },
            { title: 'SHA-256 OF ITS CERTIFICATE' },
          ],
          rows.map(({ signs, since, until, fingerprint }) => [
            signs ? 'yes' : 'no',
            since,
            until,
            fingerprint,
          ]),
        ),
      );
  });
}
