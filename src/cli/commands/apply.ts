import type { Command } from 'commander';
import { formatDifference, formatValue } from '../../model/differences.js';
import type { ApplyResult } from '../../protocol/schemas/services.js';
import { type ClusterFlags, createClusterCommand, forEachId, withClient } from '../lib/command.js';
import type { DefinitionFile } from '../lib/config/definition-file.js';
import { EXIT, ExitError, UsageError } from '../lib/exit.js';
import { print, printJson, printStderr } from '../lib/output.js';
import { sanitize } from '../lib/text.js';
import {
  addRolloutOptions,
  followRollout,
  parseRolloutFlags,
  type RolloutFlags,
} from './rollout.js';

interface Flags extends ClusterFlags, RolloutFlags {
  readonly dryRun?: boolean;
  readonly schema?: boolean;
}

export const command = (): Command =>
  addRolloutOptions(
    createClusterCommand(
      'apply',
      'Create or change the services, queues and schedules of a file, and follow the rollouts. What the file does not name stays.',
    )
      .argument('[file]', 'YAML or JSON; - for stdin')
      .option('--dry-run', 'only show the difference; fail if a service would not fit')
      .option('--schema', 'print the JSON Schema of the file, for editors'),
  ).action(async (path: string | undefined, flags: Flags) => {
    if (flags.schema === true) {
      const { ManifestSchema } = await import('../../protocol/schemas/services.js');
      const { formatFileSchema } = await import('../lib/config/definition-file.js');
      print(formatFileSchema(ManifestSchema));
    } else if (path === undefined) throw new UsageError('name a file: quorate apply FILE');
    else await apply(path, flags);
  });

async function apply(path: string, flags: Flags): Promise<void> {
  const timeoutMs = parseRolloutFlags(flags);
  const { DefinitionFile } = await import('../lib/config/definition-file.js');
  const { ManifestSchema } = await import('../../protocol/schemas/services.js');
  const file = new DefinitionFile(path, { variables: process.env, schema: ManifestSchema });
  const dryRun = flags.dryRun === true;
  await withClient(flags, async (client) => {
    const { changes } = await client.apply(file.content, { dryRun }).catch((error: unknown) => {
      throw file.locate(error);
    });
    for (const change of changes)
      if (flags.json === true) printJson(change);
      else for (const line of formatChange(change, file)) print(sanitize(line));
    if (dryRun) {
      printStderr('dry run: nothing was changed');
      if (changes.some(({ fit }) => fit?.fits === false)) throw new ExitError(EXIT.failed);
      return;
    }
    if (timeoutMs === null) return;
    const services = changes.filter(({ kind }) => kind === 'service');
    const versions = new Map(services.map(({ id, version }) => [id, version]));
    await forEachId([...versions.keys()], async (id) => {
      await followRollout(client, id, versions.get(id), timeoutMs);
    });
  });
}

const MARKS = { create: '+', update: '~', none: '=' } as const;

function formatChange(change: ApplyResult['changes'][number], file: DefinitionFile): string[] {
  const { kind, id, action, replacesInstances, fit } = change;
  const fields = change.fields.map((each) => ({
    ...each,
    field: file.formatField([`${kind}s`, id], each.field),
  }));
  const remark =
    action === 'none'
      ? ' (unchanged)'
      : action === 'update' && replacesInstances === true
        ? ' (replaces its instances)'
        : '';
  return [
    `${MARKS[action]} ${kind} ${id}${remark}`,
    ...fields.map((each) =>
      action === 'create'
        ? `    ${each.field}: ${formatValue(each.after)}`
        : `    ${formatDifference(each)}`,
    ),
    ...(fit === undefined ? [] : [`    ${fit.fits ? 'fits' : 'does not fit'}: ${fit.detail}`]),
  ];
}
