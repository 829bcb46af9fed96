/*
 * Guesses whether a migration connects to a service that its file does not name as a dependency.
 * Both mistakes have a price. If a new database is taken for a worker, the database waits for a
 * migration that cannot succeed. If a worker is taken for a server, its new code runs on the old
 * schema. Only cluster version 7 guesses
 * (docs/decisions/deployments.md#the-file-says-what-a-migration-needs).
 */

import { toLocalName } from '../../model/application.js';
import type { FormerService } from '../../model/deployment.js';
import { listSecretIds } from '../../model/secret.js';
import {
  getVersion,
  type InstanceTemplate,
  isSingleWriter,
  listPortKinds,
  type Service,
} from '../../model/service.js';
import type { ClusterState } from '../state/state.js';
import { findAddresses } from './private-dependencies.js';
import { isSame, observeAll } from './services.js';

/** A service that has its new version, together with what it was before. */
export type ChangedService = FormerService & { readonly service: Service };

/** What the definition of a migration reveals about its connections. */
export interface MigrationClues {
  readonly serviceId: string;
  readonly image: ImageName | null;
  readonly hosts: ReadonlySet<string | undefined>;
  /** Any of these numbers may be a port, as in `PGPORT: 5432`. */
  readonly numbers: ReadonlySet<string>;
  /** A secret may hold an address that the managers cannot see. */
  readonly hasSecrets: boolean;
}

/** `ghcr.io/shop/web:1.5` has the namespace `ghcr.io/shop`. The namespace of `redis` is empty. */
interface ImageName {
  readonly namespace: string;
  readonly tag: string;
}

/** Even a worker that serves nobody often has a port with such a name. */
const MONITORING_PORT = /metrics|prometheus|health/;

export function gatherClues(service: Service): MigrationClues {
  const { template } = getVersion(service);
  const texts = [{ ...template.beforeRollout?.run, image: null }, template.files];
  return {
    serviceId: service.id,
    image: parseImage(template),
    hosts: new Set(findAddresses(texts).map((address) => address.split(':')[0])),
    numbers: new Set(JSON.stringify(texts).match(/\b\d{2,5}\b/g)),
    hasSecrets: listSecretIds(template.task).length > 0,
  };
}

/** Whether one of these migrations may be unable to succeed until the service has been updated. */
export function mayServeMigration(
  state: ClusterState,
  candidate: ChangedService,
  migrations: readonly MigrationClues[],
): boolean {
  if (migrations.length === 0) return false;

  const { service, before, isNew } = candidate;
  const version = getVersion(service);
  const image = parseImage(version.template);
  const isOwnImage = migrations.some((migration) => areBuiltTogether(image, migration.image));
  const isForeignImage = image !== null && !isOwnImage;
  const isListeningProgram = image === null && listServerPorts(version.template).length > 0;
  const looksLikeServer = service.route === null && (isForeignImage || isListeningProgram);
  const isNamed = migrations.some((migration) => hasAddressOf(migration, service));

  if (!isServingAlready(state, candidate)) {
    const hasNeverWorked = before === null && !isNew;
    if (hasNeverWorked && !isOwnImage) return true;
    return isNamed || looksLikeServer || isSingleWriter(version);
  }

  // The running version is usually enough for a migration, so one sign alone does not count.
  if (!isSingleWriter(version)) return isNamed && isForeignImage;
  return isNamed || (looksLikeServer && migrations.some(({ hasSecrets }) => hasSecrets));
}

/** Whether an old instance can be reached at the address that the new version will have. */
function isServingAlready(state: ClusterState, { service, before }: ChangedService): boolean {
  if (before === null) return false;
  const isUp = observeAll(state, service.id).some((observed) => observed.state === 'healthy');
  const { template } = getVersion(service);
  return isUp && isSame(listPortKinds(before.template), listPortKinds(template));
}

function parseImage({ task: { run } }: InstanceTemplate): ImageName | null {
  if (run.type !== 'container') return null;

  const [name = '', digest] = run.image.split('@');
  const path = name.replace(/^docker\.io\/(library\/)?/, '').split('/');
  const tag = path.pop()?.split(':')[1] ?? digest ?? 'latest';
  return { namespace: path.join('/'), tag };
}

function areBuiltTogether(a: ImageName | null, b: ImageName | null): boolean {
  if (a === null || b === null) return false;
  return a.tag === b.tag || (a.namespace !== '' && a.namespace === b.namespace);
}

/** A dynamic port does not count, because a migration cannot know its number in advance. */
const listServerPorts = ({ ports }: InstanceTemplate): string[] =>
  ports.flatMap((port) =>
    port.static && !MONITORING_PORT.test(port.name) ? `${port.static}` : [],
  );

function hasAddressOf({ hosts, numbers }: MigrationClues, service: Service): boolean {
  if (hosts.has(toLocalName(service.application, service.id))) return true;

  // A program need not declare its port, as in `redis-server --port 6380`.
  const { template } = getVersion(service);
  const { run } = template.task;
  const undeclared = run.type === 'exec' ? run.argv.filter((word) => /^\d{4,5}$/.test(word)) : [];
  return [...listServerPorts(template), ...undeclared].some((port) => numbers.has(port));
}
