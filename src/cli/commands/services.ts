/**
 * `quorate services`. A service keeps several copies of a program running, which are called its
 * instances. A rollout replaces the instances with those of another version.
 */
import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { MAX_REPLICAS } from '../../model/options/service.ts';
import { UNAVAILABLE_USAGE } from '../../model/tasks/usage.ts';
import { formatDifference, formatRelease } from '../../model/text/differences.ts';
import { shell } from '../../model/text/shell.ts';
import type { InstanceView, ServiceSummary, ServiceView } from '../../protocol/schemas/services.ts';
import type { Usage } from '../../protocol/schemas/usage.ts';
import {
  describeProblem,
  formatHealthy,
  isDegradedAfterRollback,
  listAddresses,
} from '../../protocol/text/instances.ts';
import {
  formatDuration,
  formatTime,
  printList,
  printResult,
  printStderr,
} from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { formatByApplication, resolveId } from '../lib/application-names.ts';
import { clusterNowMs } from '../lib/cluster-clock.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  tryRead,
  withClient,
} from '../lib/command.ts';
import { omitUndefined, parseInteger, parseOptional } from '../lib/flags/parse.ts';
import { refuseFlags } from '../lib/flags/unused-flags.ts';
import { describeGrowth, usageColumns } from '../lib/text/resource-usage.ts';
import { column, formatFields, formatItems, numberColumn } from '../lib/text/table.ts';
import { createExecCommand } from './exec.ts';
import {
  addRolloutOptions,
  followRollout,
  listProbationRemarks,
  parseRolloutFlags,
  type RolloutFlags,
} from './rollout.ts';
import { createLogsCommand } from './service-logs.ts';

type ShowFlags = ClusterFlags & { readonly maxInstances?: string };
type ChangeFlags = ClusterFlags & RolloutFlags;

export const command = (): Command =>
  createListCommand(
    'services',
    'Name a service to see its instances. To create or change a service, use quorate apply.',
  )
    .argument('[name]', 'show this one')
    .option(
      '--max-instances <n>',
      'show at most this many instances, beginning with those that are not healthy',
    )
    .action((name: string | undefined, flags: ShowFlags, self: Command) => {
      if (name !== undefined)
        return withClient(flags, (client) => showService(client, name, flags));

      refuseFlags(self, ['--max-instances'], 'is for one service: give its name');
      return withClient(flags, (client) => listServices(client, flags));
    })
    .addCommand(
      createRolloutCommand('scale', 'Set the number of instances.')
        .argument('<replicas>', 'how many')
        .action((name: string, text: string, flags: ChangeFlags) => {
          const replicas = parseInteger(text, 'replicas', 0, MAX_REPLICAS);
          return changeAndFollow(name, flags, (client, id) => client.services.scale(id, replicas));
        }),
    )
    .addCommand(
      createRolloutCommand('restart', 'Replace all instances, as an update does.')
        .option(
          '--migrate',
          "first run the service's beforeRollout again, for example after you have restored its database",
        )
        .action((name: string, flags: ChangeFlags & { migrate?: boolean }) =>
          changeAndFollow(name, flags, (client, id) =>
            client.services.restart(id, { migrate: flags.migrate === true }),
          ),
        ),
    )
    .addCommand(
      createRolloutCommand('rollback', 'Roll out an earlier version.')
        .option(
          '--to <version>',
          'the version to roll out (default: the most recent other version that has served)',
        )
        .action((name: string, flags: ChangeFlags & { to?: string }) => {
          const version = parseOptional(parseInteger, flags.to, '--to', 1, 2 ** 31);
          return changeAndFollow(name, flags, (client, id) =>
            client.services.rollback(id, { to: version }),
          );
        }),
    )
    .addCommand(
      createClusterCommand('delete', 'Stop the instances of services, and delete them.')
        .argument('<name...>', 'the services')
        .action(remove),
    )
    .addCommand(createExecCommand())
    .addCommand(createLogsCommand());

async function listServices(client: Client, flags: ClusterFlags): Promise<void> {
  const services = await client.services.list();
  // The table needs only the totals of each service, so no single instances are requested.
  const usage = flags.json
    ? null
    : await tryRead(client.cluster.getUsage({ kind: 'instance', limit: 0 }));
  const ifEmpty = 'no services yet: quorate apply FILE creates them';
  printList(flags, services, () => formatServices(services, usage), ifEmpty);
}

async function showService(client: Client, name: string, flags: ShowFlags): Promise<void> {
  const query = omitUndefined({
    maxInstances: parseOptional(parseInteger, flags.maxInstances, '--max-instances', 1, 2 ** 31),
  });
  const serviceId = await resolveId(client, 'service', name);
  const service = await client.services.get(serviceId, query);
  const usage = flags.json
    ? null
    : await tryRead(client.cluster.getUsage({ serviceId, limit: 1000 }));
  printResult(flags, service, () => formatService(service, usage));
}

const createRolloutCommand = (name: string, description: string): Command =>
  addRolloutOptions(createClusterCommand(name, description).argument('<name>', 'the service'));

/**
 * Calls `act` to change the service, and then waits for the rollout unless the flags say not to.
 */
function changeAndFollow(
  name: string,
  flags: ChangeFlags,
  act: (client: Client, id: string) => Promise<ServiceView>,
): Promise<void> {
  const timeoutMs = parseRolloutFlags(flags);
  return withClient(flags, async (client) => {
    const begun = await act(client, await resolveId(client, 'service', name));
    const { secrets } = begun.rollout;
    if (secrets)
      printStderr(
        `${begun.id}: version ${begun.version} has a new value of secret ${secrets.join(', ')}`,
      );

    const service =
      timeoutMs === null ? begun : await followRollout(client, begun.id, begun.version, timeoutMs);
    const { id, state, version } = service;
    printResult(flags, service, `service ${id} is ${state}, at version ${version}`);
  });
}

const remove = (ids: readonly string[], flags: ClusterFlags): Promise<void> =>
  withClient(flags, (client) =>
    forEachId(ids, async (id) => {
      await client.services.delete(
        await resolveId(client, 'service', id, { requiresFullId: true }),
      );
      const text = `service ${id} is deleted when its instances have ended`;
      printResult(flags, { id, state: 'removing' }, text);
    }),
  );

/** The most important problem of a service, for its row in the list. */
function formatProblem(service: ServiceSummary): string {
  const { blocked, problems, warnings } = service;
  const failure = isDegradedAfterRollback(service) ? null : service.rollout.failure;
  const problem = problems?.[0] && describeProblem(problems[0]);
  const failed = failure && `version ${failure.version} failed: ${failure.reason}`;
  const urgent = ['routeConflict', 'routeInvalid', 'secretOutdated'];
  const warning = warnings?.find(({ code }) => urgent.includes(code))?.text;
  return sanitize(blocked ?? problem ?? failed ?? warning ?? '-');
}

const formatServices = (services: readonly ServiceSummary[], usage: Usage | null): string =>
  formatByApplication(services, [
    column('NAME', ({ id }) => id),
    column('STATE', ({ state }) => state),
    numberColumn('HEALTHY', ({ counts }) => `${counts.healthy}/${counts.desired}`),
    numberColumn('VERSION', ({ version }) => String(version)),
    column('ROLLOUT', ({ rollout }) => rollout.state),
    ...usageColumns(({ id }: ServiceSummary) =>
      usage?.services.find((service) => service.id === id),
    ),
    column('DETAIL', formatProblem, { shrinks: true }),
  ]);

/** Says how the largest instance has grown, and why figures are missing. */
function describeMemory({ tasks }: Usage): (readonly [string, string])[] {
  // The manager lists the instance with the most memory first.
  const growth = tasks[0] && describeGrowth(tasks[0]);
  const reasons = new Set(tasks.flatMap(({ unavailable }) => unavailable ?? []));
  reasons.delete('notMeasuredYet');
  return [
    ...(growth ? [['memory', `${tasks[0]?.id} ${growth}`] as const] : []),
    ...[...reasons].map((reason) => ['usage', UNAVAILABLE_USAGE[reason].text] as const),
  ];
}

function formatService(service: ServiceView, usage: Usage | null): string {
  const { id, state, mode, counts, version, versions, rollout, blocked, failures } = service;
  const { beforeRolloutTaskId: taskId } = service;
  const rows: (readonly [string, string])[] = [
    ['service', id],
    ['state', `${state}: ${formatHealthy(counts.healthy, counts.desired)} healthy (${mode})`],
    ['rollout', `${rollout.state}, begun ${formatTime(rollout.startedAt)}`],
  ];
  if (blocked !== null) rows.push(['blocked', blocked]);
  for (const problem of service.problems ?? []) rows.push(['problem', describeProblem(problem)]);
  // The failures of instances are listed below.
  if (rollout.failure?.instanceId === null) rows.push(['cause', rollout.failure.reason]);
  for (const text of listProbationRemarks(service)) rows.push(['probation', text]);
  for (const { text } of service.warnings ?? []) rows.push(['warning', text]);
  if (usage !== null) rows.push(...describeMemory(usage));
  if (taskId !== undefined) rows.push(['beforeRollout', shell`quorate logs ${taskId}`]);

  for (const release of versions) {
    const note = release.number === version ? ' (current)' : '';
    rows.push([`version ${release.number}`, formatRelease(release) + note]);
    for (const difference of release.changes) rows.push(['', `  ${formatDifference(difference)}`]);
  }
  for (const { at, instanceId, reason } of failures)
    rows.push(['failure', `${formatTime(at)} ${instanceId}: ${reason}`]);

  const fields = formatFields(rows.map(([name, text]) => [name, sanitize(text)]));
  if (service.instances.length === 0) return fields;

  const formatDetail = (instance: InstanceView): string =>
    sanitize(instance.message ?? (listAddresses(instance, '=').join(' ') || '-'));
  const table = formatItems(service.instances, [
    column('INSTANCE', (instance) => instance.id),
    numberColumn('VERSION', (instance) => String(instance.version)),
    column('STATE', (instance) => (instance.draining ? 'draining' : instance.state)),
    column('NODE', (instance) => instance.nodeId ?? '-'),
    numberColumn('AGE', (instance) => formatDuration(clusterNowMs() - instance.createdAt)),
    ...usageColumns(({ id }: InstanceView) => usage?.tasks.find((instance) => instance.id === id)),
    column('DETAIL', formatDetail, { shrinks: true }),
  ]);
  return `${fields}\n\n${table}`;
}
