import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import type { ApplicationView } from '../../client/resources/applications.ts';
import { shell } from '../../model/text/shell.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { DeploymentView } from '../../protocol/schemas/deployments.ts';
import { describeChanges, describeTarget, listUndone } from '../../protocol/text/deployments.ts';
import { EXIT, ExitError, formatError } from '../../terminal/exit.ts';
import {
  formatTime,
  printJson,
  printList,
  printResult,
  printStderr,
} from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  withClient,
} from '../lib/command.ts';
import { parseId, parseInteger, parseOptional } from '../lib/flags/parse.ts';
import { column, formatFields, formatItems, numberColumn } from '../lib/text/table.ts';
import { followDeployment, printSummary } from './deployment.ts';
import { addRolloutOptions, parseRolloutFlags, type RolloutFlags } from './rollout.ts';

type RollbackFlags = ClusterFlags & RolloutFlags & { readonly to?: string };

const PARTS = ['services', 'schedules', 'volumes'] as const;

export const command = (): Command =>
  createListCommand(
    'applications',
    'To create an application, run quorate apply on a file that has a name.',
  )
    .argument('[name]', 'show what this application owns, and its recent deployments')
    .action((name: string | undefined, flags: ClusterFlags) =>
      withClient(flags, async (client) => {
        if (name === undefined)
          printList(flags, await client.applications.list(), formatApplications, 'no applications');
        else await show(client, parseId(name, 'application'), flags);
      }),
    )
    .addCommand(
      addRolloutOptions(
        createClusterCommand(
          'rollback',
          'Return the services and schedules of an application to its previous successful deployment. No migration runs, and a database whose code has changed is left alone.',
        )
          .argument('<name>', 'the application')
          .option('--to <deployment>', 'return to the deployment with this number instead'),
      ).action(rollBack),
    )
    .addCommand(
      createClusterCommand(
        'delete',
        'Delete the services and schedules of applications. Their volumes and secrets stay.',
      )
        .argument('<name...>', 'the applications')
        .action(remove),
    );

async function show({ applications }: Client, name: string, flags: ClusterFlags): Promise<void> {
  const application = await applications.get(name);
  const deployments = await applications.listDeployments(name).catch((error: unknown) => {
    // A token that covers only a part of the application can see that part, but not the history.
    if (error instanceof QuorateError && error.code === 'applicationNotFound') return [];
    throw error;
  });

  const sections = [formatApplication(application)];
  if (deployments.length > 0) sections.push(formatDeployments(deployments));
  printResult(flags, { ...application, deployments }, sections.join('\n\n'));
}

function rollBack(given: string, flags: RollbackFlags): Promise<void> {
  const name = parseId(given, 'application');
  const to = parseOptional(parseInteger, flags.to, '--to', 0, 2 ** 31);
  const timeoutMs = parseRolloutFlags(flags);

  return withClient(flags, async (client) => {
    const begun = await client.applications.rollback(name, { to });
    const { number, rollbackTo } = begun;
    const announcement = `deployment ${number} returns ${name} to ${describeTarget(rollbackTo ?? 0)}`;
    if (timeoutMs === null) return printResult(flags, begun, announcement);

    printStderr(announcement);
    const { deployment, error } = await followDeployment(client, name, number, timeoutMs);
    if (error !== null) printStderr(formatError(error));
    await printSummary(client, deployment);
    if (flags.json === true) printJson(deployment);
    if (error !== null) throw new ExitError(EXIT.failed);
  });
}

function remove(names: readonly string[], flags: ClusterFlags): Promise<void> {
  const requested = names.map((name) => parseId(name, 'application'));
  return withClient(flags, ({ applications }) =>
    forEachId(requested, async (name) => {
      const { volumes } = await applications.get(name);
      await applications.delete(name);
      const kept =
        volumes.length > 0 ? shell`; its data stays until quorate volumes delete ${volumes}` : '';
      const text = `application ${name} is deleted when its instances have ended${kept}`;
      printResult(flags, { name, state: 'removing', volumes }, text);
    }),
  );
}

const formatApplications = (applications: readonly ApplicationView[]): string =>
  formatItems(applications, [
    column('NAME', ({ name }) => name),
    ...PARTS.map((part) =>
      numberColumn<ApplicationView>(part.toUpperCase(), (view) => String(view[part].length)),
    ),
  ]);

const formatApplication = (application: ApplicationView): string =>
  formatFields([
    ['application', application.name],
    ...PARTS.map((part): [string, string] => [part, application[part].join(', ') || 'none']),
  ]);

function formatDeployments(deployments: readonly DeploymentView[]): string {
  const table = formatItems(deployments, [
    numberColumn('DEPLOYMENT', ({ number }) => String(number)),
    column('BEGUN', ({ startedAt }) => formatTime(startedAt)),
    column('AUTHOR', ({ author }) => sanitize(author) || '-'),
    column('OUTCOME', ({ state }) => state),
    column('CHANGES', (deployment) => sanitize(describeChanges(deployment)), { shrinks: true }),
  ]);
  const causes = deployments.flatMap((deployment) => {
    const { number, failure } = deployment;
    return failure
      ? sanitize(`deployment ${number} failed in ${failure.serviceId}: ${failure.reason}`)
      : listUndone(deployment).map((text) => `deployment ${number} ${text}`);
  });
  return causes.length === 0 ? table : [table, '', ...causes].join('\n');
}
