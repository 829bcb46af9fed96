/**
 * Converts the records of a backup of 0.3.0 while it is restored. No other code knows that build
 * (docs/operations/upgrade.md).
 */
import { DEVICE_PREFIX, type ReplicaPlaces } from '../../model/places.js';
import type { NodeId } from '../../model/ids.js';
import { ChunkReader } from '../../../storage/snapshots.js';
import * as codec from '../../cluster/codec/records.js';
import { formatReference, type ServiceReference } from '../../model/addresses.js';
import type { Service, ServiceVersion } from '../../model/service.js';
import { NODES, SERVICES } from '../../cluster/state/entities.js';
import { decodeTask, encodeTask } from '../../cluster/codec/task-record.js';
import { FinishedPack } from '../../cluster/state/finished-pack.js';
import type { Token } from '../../model/access.js';
import type { Task } from '../../model/model.js';
import { DEFAULT_SETTINGS } from '../../model/settings.js';
import { createTask, withOptions, withStatus } from '../../model/spec.js';
import { type QueueRecord, schedulingQueueOf } from '../../model/queue.js';
import { NEW_HISTORY } from '../../model/stored-history.js';
import { FIRST_VERSION } from '../../model/versions.js';
import type { Backup } from './file.js';
import { BackupError } from './header.js';

const MAX_NAMED = 20;

const hasSteps = ({ status }: Task): boolean =>
  ((status as { checkpoints?: readonly unknown[] }).checkpoints?.length ?? 0) > 0;

/** The version that each service with a rollout in progress is getting. */
type Rollouts = ReadonlyMap<string, number>;

interface OtherRecords {
  readonly rollouts?: Rollouts;
  readonly orderedQueues?: ReadonlySet<string>;
}

/**
 * Reads what `convertRecord` must know of other records. Rejects with `backupHasSteps` if a task
 * would have to continue under the old rules of steps.
 */
export async function prepareConversion(backup: Backup): Promise<OtherRecords> {
  const orderedQueues = new Set<string>();
  const rollouts = new Map<string, number>();
  const reader = new ChunkReader(backup.header.clusterId, backup.header.meta);
  const ids: string[] = [];
  for await (const chunk of backup.chunks())
    for (const [key, value] of reader.read(chunk))
      if (key.startsWith(SERVICES.range.gte)) {
        const { id, version, rollout } = codec.decodeRecord<Service>(value, key);
        if (rollout.state === 'progressing') rollouts.set(id, version);
      } else if (key.startsWith(codec.rangeOf('q').gte)) {
        const { name, settings } = codec.decodeRecord<QueueRecord>(value, key);
        if (settings?.ordered) orderedQueues.add(name);
      } else if (key.startsWith(codec.UNFINISHED_RANGE.gte))
        for (const task of codec.decodePack(value)) if (hasSteps(task)) ids.push(task.id);
  if (ids.length === 0) return { rollouts, orderedQueues };
  const more = ids.length > MAX_NAMED ? ` and ${ids.length - MAX_NAMED} more` : '';
  throw new BackupError(
    'backupHasSteps',
    `these tasks have stored steps, waits, signals or checkpoints of 0.3.0, from which this version cannot continue: ${ids.slice(0, MAX_NAMED).join(', ')}${more}. Nothing was changed. Start 0.3.0 again, let them finish or cancel them, and make a new backup`,
  );
}

/** Returns the record as this version would have stored it. `managers` are those of the backup. */
export function convertRecord(
  key: string,
  value: Uint8Array,
  managers: readonly string[],
  { rollouts = new Map(), orderedQueues = new Set() }: OtherRecords = {},
): Uint8Array {
  if (key === codec.META_KEY) {
    const meta = codec.decodeMeta(value);
    const settings = { ...DEFAULT_SETTINGS, ...meta.settings };
    return codec.encodeMeta({ ...meta, settings, version: FIRST_VERSION });
  }
  if (key === codec.ACCESS_KEY) {
    const access = codec.decodeAccess(value);
    const tokens = access.tokens.map((token) => convertToken(token, managers));
    return codec.encodeAccess({ ...access, tokens });
  }
  if (key.startsWith(NODES.range.gte)) {
    const {
      streaks: _,
      goodWork: __,
      ...node
    } = codec.decodeRecord<Record<string, unknown>>(value, key);
    return codec.encodeRecord({ ...node, failureRates: [] });
  }
  if (key.startsWith(SERVICES.range.gte)) {
    const { host: _, ...service } = codec.decodeRecord<Service & { host?: string }>(value, key);
    const versions = service.versions
      .map(convertReferences)
      .map((version) => convertHold(version, service, rollouts));
    return codec.encodeRecord(withPlaces({ ...service, versions }));
  }
  if (key.startsWith(codec.UNFINISHED_RANGE.gte) && orderedQueues.size > 0)
    return codec.encodeUnfinishedPack(
      codec.decodePack(value).map((task) => keepUnordered(task, orderedQueues)),
    );
  return key.startsWith(codec.FINISHED_RANGE.gte) ? discardSteps(value) : value;
}

/**
 * In 0.3.0, `ordered` did not apply to tasks without a group, so they may wait for later ones, or for
 * months. Each gets a group of its own. A repeat of its submit still matches `original`.
 */
function keepUnordered(task: Task, orderedQueues: ReadonlySet<string>): Task {
  const { id, options, own, submitted, queuedSeq, status } = task;
  if (own.group !== '' || !orderedQueues.has(schedulingQueueOf(task))) return task;
  const { runAt, delay, group } = own;
  const original = { priority: options.priority, runAt, delay, ...status.original, group };
  return createTask(withOptions(task, { group: id }), submitted, queuedSeq, {
    ...status,
    original,
  });
}

/** A finished task only remembers that it had steps, so that a plain retry does not repeat them. */
function discardSteps(record: Uint8Array): Uint8Array {
  const { header, lines } = FinishedPack.decode(record);
  if (!lines.includes('"checkpoints":')) return record;
  const history = { ...NEW_HISTORY, isDiscarded: true };
  const converted = lines
    .toString()
    .split('\n')
    .map((line) => {
      const task = line && decodeTask(Buffer.from(line), 0, Buffer.byteLength(line));
      // The encoder leaves out the fields that this version does not have.
      return task && hasSteps(task)
        ? encodeTask(withStatus(task, { history, inProgress: true }))
        : line;
    });
  return codec.encodeFinishedPack(header, Buffer.from(converted.join('\n')));
}

/** In 0.3.0, only its name tied a token to its agent. */
function convertToken(token: Token, managers: readonly string[]): Token {
  const name = /^agent-(.+)-[a-z0-9]{4}$/.exec(token.name)?.[1];
  // A user's token may have such a name too, and would be invalid without its manager.
  const manager = managers.find((other) => other === name);
  return { ...token, ...(token.role === 'admin' && manager !== undefined && { manager }) };
}

/** In 0.3.0, the template had the host and the port number to which each reference led. */
function convertReferences(version: ServiceVersion): ServiceVersion {
  type Address = Omit<ServiceReference, 'port'> & { port: number; host: string | null };
  const old = version.template.addresses as readonly Address[] | undefined;
  if (old === undefined) return version;
  const addresses = old.map(({ name, service, queue }) => ({
    name,
    service,
    queue,
    port: name.split('.')[2] as string,
  }));
  const texts = old.flatMap(({ name, host, port }) =>
    host ? [[name, { text: formatReference({}, host, port), changedAt: 0 }]] : [],
  );
  return {
    ...version,
    template: { ...version.template, addresses },
    references: Object.fromEntries(texts),
  };
}

/** In 0.3.0, a held version waited for any rollout of a dependency. Now it lists those rollouts. */
function convertHold(held: ServiceVersion, service: Service, rollouts: Rollouts): ServiceVersion {
  if (held.hold?.taskId !== null) return held;
  const appliedWith = (service.dependsOn ?? []).flatMap((id) => {
    const version = rollouts.get(id);
    return version === undefined ? [] : { id, version };
  });
  return { ...held, hold: { ...held.hold, appliedWith } };
}

type ServiceWithClaims = Service & { portClaims?: Record<string, NodeId[]> };

/** A claim on a static port becomes a place, to which the leader adds the rest of its room. */
function withPlaces({ portClaims = {}, ...service }: ServiceWithClaims): Service {
  const places = [...new Set(Object.values(portClaims).flat())]
    .sort()
    .map((nodeId): ReplicaPlaces => {
      const kinds = Object.keys(portClaims).filter((kind) => portClaims[kind]?.includes(nodeId));
      return {
        nodeId,
        replicas: 1,
        room: Object.fromEntries(kinds.map((kind) => [DEVICE_PREFIX + kind, 1])),
      };
    });
  return { ...service, places };
}
