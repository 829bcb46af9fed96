import { X509Certificate } from 'node:crypto';
import type { Command } from 'commander';
import { computeFingerprint } from '../../client/access/fetch-ca.ts';
import type { Client } from '../../client/client.ts';
import { parseToken } from '../../protocol/token.ts';
import { UsageError } from '../../terminal/exit.ts';
import { printList } from '../../terminal/output.ts';
import type { Credentials } from '../../terminal/token-file.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  resolveTarget,
  withClient,
} from '../lib/command.ts';
import { column, formatItems } from '../lib/text/table.ts';

export function command(): Command {
  const ca = createListCommand(
    'ca',
    'A certificate authority (CA) signs the certificates of managers and workers.',
  ).action((flags: ClusterFlags) => show(flags, (client) => client.ca.get()));
  ca.addCommand(
    createClusterCommand(
      'rotate',
      'Create a new CA, which will sign all certificates from now on. Certificates that earlier CAs signed stay valid.',
    ).action((flags: ClusterFlags) => show(flags, (client) => client.ca.rotate())),
  );
  ca.addCommand(
    createClusterCommand(
      'prune',
      'Remove all CAs except the newest. A token that names an older CA can then no longer be used for a first connection to the cluster.',
    )
      .option('--force', 'remove the CAs even if that locks out managers, workers or tokens')
      .action((flags: ClusterFlags & { readonly force?: boolean }) =>
        show(flags, async (client) => {
          assertNoLockout(resolveTarget(flags).credentials, (await client.ca.get()).certificates);
          return client.ca.prune({ force: flags.force === true });
        }),
      ),
  );
  return ca;
}

/**
 * Throws if the caller's token names a CA that would be removed, so that the caller would be locked
 * out.
 */
function assertNoLockout({ token }: Credentials, certificates: readonly string[]): void {
  const named = token === undefined ? null : (parseToken(token)?.caFingerprint ?? null);
  const newest = certificates.at(-1);
  if (named === null || newest === undefined || computeFingerprint(newest) === named) return;
  throw new UsageError(
    'your token names a CA that would be removed, and would not work any more: first make a new token with quorate tokens create NAME --role admin --out FILE, and log in with it',
  );
}

async function show(
  flags: ClusterFlags,
  request: (client: Client) => Promise<{ readonly certificates: readonly string[] }>,
): Promise<void> {
  await withClient(flags, async (client) => {
    const { certificates } = await request(client);
    const rows = certificates.map((text, index) => {
      const { fingerprint256, validFrom, validTo } = new X509Certificate(text);
      return {
        fingerprint: fingerprint256,
        since: validFrom,
        until: validTo,
        signs: index === certificates.length - 1,
        certificate: text,
      };
    });

    const format = (): string =>
      formatItems(rows, [
        column('SIGNS', ({ signs }) => (signs ? 'yes' : 'no')),
        column('SINCE', ({ since }) => since),
        column('UNTIL', ({ until }) => until),
        column('SHA-256 OF ITS CERTIFICATE', ({ fingerprint }) => fingerprint),
      ]);
    printList(flags, rows, format, 'this cluster has no CA, because its managers do not use TLS');
  });
}
