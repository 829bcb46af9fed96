import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import { formatDifference, formatRelease } from '../../model/differences.js';
import { MAX_REPLICAS } from '../../model/options/service.js';
import { UNAVAILABLE_USAGE } from '../../model/task-usage.js';
import { QuorateError } from '../../protocol/errors.js';
import type { InstanceView, ServiceSummary, ServiceView } from '../../protocol/schemas/services.js';
import type { Usage } from '../../protocol/schemas/usage.js';
import { sleep, systemClock } from '../../shared/clock.js';
import {
  formatDuration,
  formatTime,
  printList,
  printResult,
  printStderr,
} from '../../terminal/output.js';
import { sanitize } from '../../terminal/text.js';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  withClient,
} from '../lib/command.js';
import { clusterNowMs } from '../lib/date.js';
import { formatLineTime, LogLines } from '../lib/log-lines.js';
import { formatByApplication, resolveId } from '../lib/names.js';
import { omitUndefined, parseInteger, parseOptional } from '../lib/parse.js';
import { column, formatFields, formatItems, numberColumn } from '../lib/table.js';
import { describeGrowth, tryGetUsage, usageColumns } from '../lib/usage.js';
import { createExecCommand } from './exec.js';
import {
  addTimeOptions,
  MAX_LINES,
  parseTimeFlags,
  type TimeFlags,
  type TimeOptions,
  tail,
} from './logs.js';
import {
  addRolloutOptions,
  followRollout,
  parseRolloutFlags,
  type RolloutFlags,
} from './rollout.js';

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
    .action((id: string | undefined, flags: ClusterFlags & { maxInstances?: string }) =>
      withClient(flags, async (client) => {
        const ifEmpty = 'no services yet: quorate apply FILE creates them';
        if (id === undefined) {
          const services = await client.services.list();
          const usage = flags.json
            ? null
            : await tryGetUsage(client, { kind: 'instance', limit: 0 });
          return printList(flags, services, () => formatServices(services, usage), ifEmpty);
        }

        const query = omitUndefined({
          maxInstances: parseOptional(
            parseInteger,
            flags.maxInstances,
            '--max-instances',
            1,
            2 ** 31,
          ),
        });
        const serviceId = await resolveId(client, 'service', id);
        const service = await client.services.get(serviceId, query);
        const usage = flags.json ? null : await tryGetUsage(client, { serviceId, limit: 1000 });
        printResult(flags, service, () => formatService(service, usage));
      }),
    )
    .addCommand(
      createChange('scale', 'Set the number of instances.')
        .argument('<replicas>', 'how many')
        .action((name: string, text: string, flags: ChangeFlags) => {
          const replicas = parseInteger(text, 'replicas', 0, MAX_REPLICAS);
          return change(name, flags, (client, id) => client.services.scale(id, replicas));
        }),
    )
    .addCommand(
      createChange('restart', 'Replace all instances, as an update does.')
        .option(
          '--migrate',
          "first run the service's beforeRollout again, for example after you have restored its database",
        )
        .action((name: string, flags: ChangeFlags & { migrate?: boolean }) =>
          change(name, flags, (client, id) =>
            client.services.restart(id, { migrate: flags.migrate === true }),
          ),
        ),
    )
    .addCommand(
      createChange('rollback', 'Roll out an earlier version.')
        .option(
          '--to <version>',
          'the version to roll out (default: the most recent other version that has served)',
        )
        .action((name: string, flags: ChangeFlags & { to?: string }) => {
          const version = parseOptional(parseInteger, flags.to, '--to', 1, 2 ** 31);
          return change(name, flags, (client, id) => client.services.rollback(id, version));
        }),
    )
    .addCommand(
      createClusterCommand('remove', 'Stop the instances of services, and delete them.')
        .argument('<name...>', 'the services')
        .action(remove),
    )
    .addCommand(createExecCommand())
    .addCommand(
      addTimeOptions(
        createClusterCommand(
          'logs',
          "Print the output of a service's instances and of its beforeRollout task. Each line shows the id of the task that wrote it.",
        ),
      )
        .argument('<name>', 'the service')
        .option(
          '-f, --follow',
          'keep printing output until Ctrl-C, including the output of new instances',
        )
        .option(
          '-n, --tail <lines>',
          'how many of the last lines to print for each instance (default: 20, or all with --since)',
        )
        .action(
          (id: string, flags: ClusterFlags & TimeFlags & { follow?: boolean; tail?: string }) => {
            const { since } = parseTimeFlags(flags);
            const lines =
              parseOptional(parseInteger, flags.tail, '--tail', 0, MAX_LINES) ??
              (since === undefined ? 20 : null);
            const options = { lines, follow: flags.follow === true, json: flags.json === true };
            return withClient(flags, async (client) =>
              printLogs(client, await resolveId(client, 'service', id), {
                ...options,
                times: parseTimeFlags(flags),
              }),
            );
          },
        ),
    );

const createChange = (name: string, description: string): Command =>
  addRolloutOptions(createClusterCommand(name, description).argument('<name>', 'the service'));

function change(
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
      await client.services.delete(await resolveId(client, 'service', id, true));
      const text = `service ${id} is deleted when its instances have ended`;
      printResult(flags, { id, state: 'removing' }, text);
    }),
  );

function formatProblem({ blocked, warnings, rollout: { failure } }: ServiceSummary): string {
  const failed = failure && `version ${failure.version} failed: ${failure.reason}`;
  const urgent = ['routeConflict', 'routeInvalid', 'secretOutdated'];
  const warning = warnings?.find(({ code }) => urgent.includes(code))?.text;
  return sanitize(blocked ?? failed ?? warning ?? '-');
}

const formatServices = (services: readonly ServiceSummary[], usage: Usage | null): string =>
  formatByApplication(services, [
    column('NAME', ({ id }) => id),
    column('STATE', ({ state }) => state),
    numberColumn('HEALTHY', ({ counts }) => `${counts.healthy}/${counts.desired}`),
    numberColumn('VERSION', ({ version }) => String(version)),
    column('ROLLOUT', ({ rollout }) => rollout.state),
    ...usageColumns(({ id }: ServiceSummary) => usage?.services.find((each) => each.id === id)),
    column('DETAIL', formatProblem, { shrinks: true }),
  ]);

function formatAddresses({ host, ports, loopbackPorts }: InstanceView): string {
  const prefix = host?.includes(':') ? `[${host}]` : host;
  return Object.entries(ports)
    .map(
      ([name, port]) => `${name}=${loopbackPorts?.includes(name) ? '127.0.0.1' : prefix}:${port}`,
    )
    .join(' ');
}

/** Says how the largest instance has grown, and why figures are missing. */
function describeMemory({ tasks }: Usage): (readonly [string, string])[] {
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
    ['state', `${state}: ${counts.healthy} of ${counts.desired} healthy (${mode})`],
    ['rollout', `${rollout.state}, begun ${formatTime(rollout.startedAt)}`],
    ...(blocked === null ? [] : [['blocked', blocked] as const]),
    ...(service.warnings ?? []).map(({ text }) => ['warning', text] as const),
    ...(usage === null ? [] : describeMemory(usage)),
    ...(taskId === undefined ? [] : [['beforeRollout', `quorate logs ${taskId}`] as const]),
    ...versions.flatMap((each) => [
      [
        `version ${each.number}`,
        formatRelease(each) + (each.number === version ? ' (current)' : ''),
      ] as const,
      ...each.changes.map((change) => ['', `  ${formatDifference(change)}`] as const),
    ]),
    ...failures.map(
      ({ at, instanceId, reason }) =>
        ['failure', `${formatTime(at)} ${instanceId}: ${reason}`] as const,
    ),
  ];
  const fields = formatFields(rows.map(([name, text]) => [name, sanitize(text)]));
  if (service.instances.length === 0) return fields;

  const formatDetail = (each: InstanceView): string =>
    sanitize(each.message ?? (formatAddresses(each) || '-'));
  const table = formatItems(service.instances, [
    column('INSTANCE', (each) => each.id),
    numberColumn('VERSION', (each) => String(each.version)),
    column('STATE', (each) => each.state),
    column('NODE', (each) => each.nodeId ?? '-'),
    numberColumn('AGE', (each) => formatDuration(clusterNowMs() - each.createdAt)),
    ...usageColumns(({ id }: InstanceView) => usage?.tasks.find((each) => each.id === id)),
    column('DETAIL', formatDetail, { shrinks: true }),
  ]);
  return `${fields}\n\n${table}`;
}

interface LogOptions {
  /** Null for all lines. */
  readonly lines: number | null;
  readonly times: TimeOptions;
  readonly follow: boolean;
  readonly json: boolean;
}

const NEW_INSTANCES_MS = 1000;

async function printLogs(client: Client, id: string, options: LogOptions): Promise<void> {
  const seen = new Set<string>();
  let { lines } = options;
  const { since } = options.times;
  let ended = since === undefined ? [] : await listEndedInstances(client, id, Number(since));

  for (;;) {
    const { instances, beforeRolloutTaskId } = await client.services.get(id);
    const started = instances.filter(({ state }) => state !== 'pending').map((each) => each.id);
    for (const instance of [beforeRolloutTaskId, ...ended, ...started]) {
      if (instance === undefined || seen.has(instance)) continue;
      seen.add(instance);
      const printing = printInstanceLog(client, instance, { ...options, lines });
      if (options.follow && !ended.includes(instance))
        printing.catch((error: Error) => printStderr(`${instance}: ${sanitize(error.message)}`));
      else await printing;
    }

    if (!options.follow) return;
    lines = null;
    ended = [];
    await sleep(systemClock, NEW_INSTANCES_MS);
  }
}

/** The instances that have crashed or were replaced since then, oldest first. */
async function listEndedInstances(
  client: Client,
  serviceId: string,
  since: number,
): Promise<string[]> {
  const ended: { id: string; finishedAt: number }[] = [];
  for await (const { id, finishedAt, attempts } of client.listTasks({
    serviceId,
    since: new Date(since).toISOString(),
  }))
    if (finishedAt !== null && finishedAt >= since && attempts.length > 0)
      ended.push({ id, finishedAt });
  return ended.sort((a, b) => a.finishedAt - b.finishedAt).map(({ id }) => id);
}

async function printInstanceLog(
  client: Client,
  instance: string,
  { lines, follow, json, times }: LogOptions,
): Promise<void> {
  const output = new LogLines((stream, texts) => {
    for (const { text, time } of texts)
      printResult(
        { json },
        { instance, stream, text, ...(time !== undefined && { time }) },
        `${instance} | ${formatLineTime(time)}${sanitize(text)}`,
      );
  });

  try {
    const chunks =
      lines === null
        ? client.logs(instance, { follow, ...times })
        : tail(client, instance, lines, follow, times);
    for await (const chunk of chunks) output.push(chunk);
  } catch (error) {
    // taskNotFound is expected: the instance was replaced and deleted meanwhile.
    if (!(error instanceof QuorateError && error.code === 'taskNotFound')) throw error;
  }
  output.flush();
}
