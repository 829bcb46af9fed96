import type { Command } from 'commander';
import type { Client } from '../../../client/client.js';
import { sleep, systemClock } from '../../../clock.js';
import { formatDifference, formatRelease } from '../../../model/differences.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { InstanceView, ServiceView } from '../../../protocol/schemas/services.js';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  mergeFlags,
  withClient,
} from '../../lib/command.js';
import { clusterNowMs } from '../../lib/date.js';
import { LogLines } from '../../lib/log-lines.js';
import { formatDuration, formatTime, print, printJson, printStderr } from '../../lib/output.js';
import { parseId, parseInteger } from '../../lib/parse.js';
import { formatFields, formatTable } from '../../lib/table.js';
import { sanitize } from '../../lib/text.js';
import { MAX_LINES, tail } from '../tasks/logs.js';
import {
  addRolloutOptions,
  followRollout,
  parseRolloutFlags,
  type RolloutFlags,
} from './rollout.js';
import { MAX_REPLICAS } from '../../../model/options/service.js';

export const command = (): Command =>
  createListCommand(
    'services',
    'List services, or show one with its instances. quorate apply creates and changes them.',
  )
    .argument('[name]', 'show this one')
    .option('--max-instances <n>', 'show only this many, those that are not healthy first')
    .action((id: string | undefined, flags: ClusterFlags & { maxInstances?: string }) =>
      withClient(flags, async (client) => {
        if (id === undefined) return list(client, flags);
        const { maxInstances: max } = flags;
        const query =
          max === undefined
            ? {}
            : { maxInstances: parseInteger(max, '--max-instances', 1, 2 ** 31) };
        const service = await client.getService(parseId(id, 'service'), query);
        if (flags.json === true) printJson(service);
        else print(formatService(service));
      }),
    )
    .addCommand(
      createChange('scale', 'Set the number of instances.')
        .argument('<replicas>', 'how many')
        .action((id: string, text: string, _: unknown, self: Command) => {
          const replicas = parseInteger(text, 'replicas', 0, MAX_REPLICAS);
          return change(self, (client) => client.scaleService(parseId(id, 'service'), replicas));
        }),
    )
    .addCommand(
      createChange('restart', 'Replace all instances, as an update does.').action(
        (id: string, _: unknown, self: Command) =>
          change(self, (client) => client.restartService(parseId(id, 'service'))),
      ),
    )
    .addCommand(
      createChange('rollback', 'Roll out an earlier version.')
        .option('--to <version>', 'default: the last other one that has served')
        .action((id: string, { to }: { to?: string }, self: Command) => {
          const version = to === undefined ? to : parseInteger(to, '--to', 1, 2 ** 31);
          return change(self, (client) => client.rollbackService(parseId(id, 'service'), version));
        }),
    )
    .addCommand(
      createClusterCommand('remove', 'Stop the instances of services, and delete them.')
        .argument('<name...>', 'the services')
        .action((ids: string[], _: unknown, self: Command) => remove(ids, mergeFlags(self))),
    )
    .addCommand(
      createClusterCommand(
        'logs',
        'Print the output of the instances and of beforeRollout, each line with its id.',
      )
        .argument('<name>', 'the service')
        .option('-f, --follow', 'follow the output, also of new instances, until Ctrl-C')
        .option('-n, --tail <lines>', 'the last lines of each instance', '20')
        .action((id: string, own: { follow?: boolean; tail: string }, self: Command) => {
          const lines = parseInteger(own.tail, '--tail', 0, MAX_LINES);
          const flags = mergeFlags(self);
          const options = { lines, follow: own.follow === true, json: flags.json === true };
          return withClient(flags, (client) => printLogs(client, parseId(id, 'service'), options));
        }),
    );

const createChange = (name: string, description: string): Command =>
  addRolloutOptions(createClusterCommand(name, description).argument('<name>', 'the service'));

function change(self: Command, act: (client: Client) => Promise<ServiceView>): Promise<void> {
  const flags = mergeFlags(self);
  const timeoutMs = parseRolloutFlags(self.opts<RolloutFlags>());
  return withClient(flags, async (client) => {
    const begun = await act(client);
    const service =
      timeoutMs === null ? begun : await followRollout(client, begun.id, begun.version, timeoutMs);
    if (flags.json === true) printJson(service);
    else print(`service ${service.id} is ${service.state}, at version ${service.version}`);
  });
}

const remove = (ids: readonly string[], flags: ClusterFlags): Promise<void> =>
  withClient(flags, (client) =>
    forEachId(ids, async (id) => {
      await client.removeService(parseId(id, 'service'));
      if (flags.json === true) printJson({ id, state: 'removing' });
      else print(`service ${id} is deleted when its instances have ended`);
    }),
  );

async function list(client: Client, { json }: ClusterFlags): Promise<void> {
  const services = await client.listServices();
  if (json === true) for (const service of services) printJson(service);
  else if (services.length === 0) printStderr('no services yet: quorate apply FILE creates them');
  else
    print(
      formatTable(
        [
          { title: 'NAME' },
          { title: 'STATE' },
          { title: 'HEALTHY', align: 'right' },
          { title: 'VERSION', align: 'right' },
          { title: 'ROLLOUT' },
          { title: 'DETAIL', shrinks: true },
        ],
        services.map(({ id, state, counts, version, rollout, blocked }) => [
          id,
          state,
          `${counts.healthy}/${counts.desired}`,
          String(version),
          rollout.state,
          sanitize(
            blocked ??
              (rollout.failure
                ? `version ${rollout.failure.version} failed: ${rollout.failure.reason}`
                : '-'),
          ),
        ]),
      ),
    );
}

function formatAddresses({ host, ports }: InstanceView): string {
  const prefix = host?.includes(':') ? `[${host}]` : host;
  return Object.entries(ports)
    .map(([name, port]) => `${name}=${prefix}:${port}`)
    .join(' ');
}

function formatService(service: ServiceView): string {
  const { id, state, mode, counts, version, versions, rollout, blocked, failures } = service;
  const { beforeRolloutTaskId: taskId } = service;
  const rows: (readonly [string, string])[] = [
    ['service', id],
    ['state', `${state}: ${counts.healthy} of ${counts.desired} healthy (${mode})`],
    ['rollout', `${rollout.state}, begun ${formatTime(rollout.startedAt)}`],
    ...(blocked === null ? [] : [['blocked', blocked] as const]),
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
  const table = formatTable(
    [
      { title: 'INSTANCE' },
      { title: 'VERSION', align: 'right' },
      { title: 'STATE' },
      { title: 'NODE' },
      { title: 'AGE', align: 'right' },
      { title: 'DETAIL', shrinks: true },
    ],
    service.instances.map((each) => [
      each.id,
      String(each.version),
      each.state,
      each.nodeId ?? '-',
      formatDuration(clusterNowMs() - each.createdAt),
      sanitize(each.message ?? (formatAddresses(each) || '-')),
    ]),
  );
  return `${fields}\n\n${table}`;
}

interface LogOptions {
  readonly lines: number;
  readonly follow: boolean;
  readonly json: boolean;
}

const NEW_INSTANCES_MS = 1000;

async function printLogs(client: Client, id: string, options: LogOptions): Promise<void> {
  const seen = new Set<string>();
  let { lines } = options;
  for (;;) {
    const { instances, beforeRolloutTaskId } = await client.getService(id);
    const started = instances.filter(({ state }) => state !== 'pending').map((each) => each.id);
    for (const instance of [beforeRolloutTaskId, ...started]) {
      if (instance === undefined || seen.has(instance)) continue;
      seen.add(instance);
      const printing = printInstanceLog(client, instance, { ...options, lines });
      if (options.follow)
        printing.catch((error: Error) => printStderr(`${instance}: ${sanitize(error.message)}`));
      else await printing;
    }
    if (!options.follow) return;
    lines = MAX_LINES;
    await sleep(systemClock, NEW_INSTANCES_MS);
  }
}

async function printInstanceLog(
  client: Client,
  instance: string,
  { lines, follow, json }: LogOptions,
): Promise<void> {
  const output = new LogLines((stream, texts) => {
    for (const text of texts)
      if (json) printJson({ instance, stream, text });
      else print(`${instance} | ${sanitize(text)}`);
  });
  try {
    for await (const chunk of tail(client, instance, lines, follow)) output.push(chunk);
  } catch (error) {
    // taskNotFound is expected: the instance was replaced and deleted meanwhile.
    if (!(error instanceof QuorateError && error.code === 'taskNotFound')) throw error;
  }
  output.flush();
}
