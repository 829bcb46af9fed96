import { realpathSync, statSync } from 'node:fs';
import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { toLocalName } from '../../model/application.ts';
import { formatDifference, formatValue } from '../../model/text/differences.ts';
import { shell } from '../../model/text/shell.ts';
import type { ApplyResult } from '../../protocol/schemas/services.ts';
import { systemClock } from '../../shared/clock.ts';
import { EXIT, ExitError, formatError, UsageError } from '../../terminal/exit.ts';
import { failWith, print, printJson, printStderr } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { type ClusterFlags, createClusterCommand, forEachId, withClient } from '../lib/command.ts';
import type { DefinitionFile } from '../lib/config/definition-file.ts';
import { refuseRenamedIds } from '../lib/config/renamed-ids.ts';
import { listOwnFlags, refuseFlags } from '../lib/flags/unused-flags.ts';
import { withSendOfSchedules } from '../lib/tasks/send.ts';
import { followDeployment, type Part, printSummary } from './deployment.ts';
import {
  addRolloutOptions,
  createProgressPrinter,
  followRollout,
  parseRolloutFlags,
  type RolloutFlags,
} from './rollout.ts';

/** What the file does to one service, queue, schedule or volume. */
type Change = ApplyResult['changes'][number];

interface Flags extends ClusterFlags, RolloutFlags {
  readonly dryRun?: boolean;
  readonly prune?: boolean;
  readonly adopt?: boolean;
  readonly replace?: boolean;
  readonly schema?: boolean;
}

export const command = (): Command =>
  addRolloutOptions(
    createClusterCommand(
      'apply',
      'The command waits for the outcome, and exits with 1 after a failure. A file with a name is an application, which owns its services, volumes and schedules, and is deployed as a whole or not at all. Applications, services and volumes are a preview.',
    )
      .argument('[file]', 'the file to apply, in YAML or JSON; use - to read stdin')
      .option(
        '--dry-run',
        'only show what would change, and fail if a service would not fit on the nodes',
      )
      .option(
        '--prune',
        'remove the services and schedules that are no longer in the file. Volumes are never removed',
      )
      .option(
        '--adopt',
        'take over existing things that have the same names as in the file and belong to no application',
      )
      .option('--no-adopt', 'leave such existing things alone, and create new ones beside them')
      .option(
        '--replace',
        'allow changing a service that has a volume, even if the service was applied from another file',
      )
      .option('--schema', 'print the JSON Schema of the file, for editors'),
  ).action(async (path: string | undefined, flags: Flags, self: Command) => {
    if (flags.schema === true) {
      const others = listOwnFlags(self).filter((flag) => flag !== '--schema');
      refuseFlags(self, others, 'does not apply to --schema, which only prints the schema');
      if (path !== undefined)
        throw new UsageError('--schema applies no file: leave out one of them');

      const { ManifestSchema } = await import('../../protocol/schemas/services.ts');
      const { formatFileSchema } = await import('../lib/config/file-schema.ts');
      print(formatFileSchema(ManifestSchema));
    } else if (path === undefined) throw new UsageError('name a file: quorate apply FILE');
    else await apply(path, flags);
  });

async function apply(path: string, flags: Flags): Promise<void> {
  const timeoutMs = parseRolloutFlags(flags);
  const { DefinitionFile } = await import('../lib/config/definition-file.ts');
  const { ManifestSchema } = await import('../../protocol/schemas/services.ts');
  const file = new DefinitionFile(path, { variables: process.env, schema: ManifestSchema });
  if (file.takenFromDotEnv.size > 0)
    printStderr(`taken from .env: ${[...file.takenFromDotEnv].join(', ')}`);

  const { dryRun, prune, adopt, replace } = flags;
  const { name, services, schedules, volumes, queues } = file.content;
  const isEmpty = [services, schedules, volumes, queues].every(
    (section) => Object.keys(section ?? {}).length === 0,
  );
  if (prune && name !== undefined && isEmpty)
    throw new UsageError(
      shell`the file declares no service, schedule, volume or queue, so --prune would remove the whole application. If you mean that, run quorate applications delete ${String(name)}`,
    );

  // With the path, the cluster can notice that a service was applied from another file (--replace).
  // The path of a pipe identifies no file, so it is left out.
  const source = path !== '-' && statSync(path).isFile() ? realpathSync(path) : undefined;
  const options = { dryRun, prune, adopt, replace, source };

  await withClient(flags, async (client) => {
    // The leader fills `cluster.managers` into most fields. The others get the addresses here.
    if (file.needsManagers) file.setManagers((await client.managers.list()).map(({ api }) => api));

    await refuseRenamedIds(client, file);

    const { changes, deployment } = await client
      .apply(await withSendOfSchedules(file, path), options)
      .catch((error: unknown) => {
        throw file.locate(error);
      });
    for (const change of changes) {
      if (flags.json === true) printJson(change);
      else for (const line of formatChange(change, file)) print(sanitize(line));
    }

    if (dryRun) {
      printStderr('dry run: nothing was changed');
      if (changes.some(({ fit }) => fit?.fits === false)) throw new ExitError(EXIT.failed);
      return;
    }

    const application = file.content['name'] as string;
    if (deployment !== undefined)
      printStderr(`deployment ${deployment} of ${application} has begun`);

    const isDetached = timeoutMs === null;
    if (isDetached) return;

    if (deployment === undefined) await waitForServices(client, changes, timeoutMs);
    else await waitForApplication(client, application, deployment, changes, timeoutMs);
  });
}

/** The version that the file has given to each of these services, by id. */
const toVersions = (changes: readonly Change[]): Map<string, number> =>
  new Map(changes.flatMap(({ id, version }) => (version === undefined ? [] : [[id, version]])));

/**
 * There is no deployment if the file has no name or no changes, or if the cluster version is below
 * 7. Each service then has an outcome of its own.
 */
function waitForServices(client: Client, changes: readonly Change[], timeoutMs: number) {
  const versions = toVersions(changes);
  return forEachId([...versions.keys()], async (id) => {
    await followRollout(client, id, versions.get(id), timeoutMs);
  });
}

/** Waits for a deployment. Whatever its outcome, the output ends with what each part now runs. */
async function waitForApplication(
  client: Client,
  application: string,
  number: number,
  changes: readonly Change[],
  timeoutMs: number,
): Promise<void> {
  const deadlineAt = systemClock.nowMs() + timeoutMs;
  const onProgress = createProgressPrinter();
  const { deployment, error } = await followDeployment(
    client,
    application,
    number,
    timeoutMs,
    onProgress,
  );

  try {
    if (error !== null) failWith(formatError(error));

    // A deployment can succeed before added replicas have started, but CI needs to know of those too.
    const versions = toVersions(changes.filter(({ action }) => action !== 'none'));
    await forEachId([...versions.keys()], async (id) => {
      const { version } = await client.services.get(id, { maxInstances: 1 });
      const hasLaterRollout = version !== versions.get(id);
      if (hasLaterRollout) return;

      const timeout = Math.max(0, Math.ceil(deadlineAt - systemClock.nowMs()));
      await client.services.waitFor(id, { version, timeout, onProgress });
    });
  } finally {
    await printSummary(client, deployment, changes.filter(isPart));
  }
}

const isPart = (change: Change): change is Change & Part =>
  change.kind === 'service' || change.kind === 'schedule';

const MARKS = { create: '+', update: '~', none: '=', remove: '-', keep: '!' } as const;

function formatRemark({ kind, id, action, replacesInstances }: Change) {
  if (action === 'none') return ' (unchanged)';
  if (action === 'keep') {
    const advice =
      kind === 'volume'
        ? shell`its data stays until quorate volumes delete ${id}`
        : '--prune removes it';
    return ` (has left the file: ${advice})`;
  }
  if (kind === 'volume') return action === 'create' ? ' (new and empty)' : ' (keeps its data)';
  return action === 'update' && replacesInstances === true ? ' (replaces its instances)' : '';
}

function formatChange(change: Change, file: DefinitionFile): string[] {
  const { kind, id, action, fit } = change;
  const name = toLocalName(file.content['name'] as string | undefined, id);
  const details = change.fields.map((difference) => {
    const field = file.formatField([`${kind}s`, name], difference.field);
    if (action === 'create') return `${field}: ${formatValue(difference.after)}`;
    return formatDifference({ ...difference, field });
  });
  for (const { code, text } of change.warnings ?? []) details.push(`warning [${code}]: ${text}`);
  for (const { code, text } of change.notes ?? []) details.push(`note [${code}]: ${text}`);
  if (fit !== undefined) details.push(`${fit.fits ? 'fits' : 'does not fit'}: ${fit.detail}`);

  const heading = `${MARKS[action]} ${kind} ${id}${formatRemark(change)}`;
  return [heading, ...details.map((line) => `    ${line}`)];
}
