/*
 * The routes that show, set and remove the cluster's store for backups. Before a store is set,
 * every manager probes it by writing and reading a small object.
 *
 * A cluster that was restored as an independent copy, for example in a drill, may be given the
 * store of the original cluster. That store is then read-only, so the copy cannot harm the real
 * backups.
 */
import { isDeepStrictEqual } from 'node:util';
import { requirePermanent } from '../../../../backups/credentials.ts';
import { toRecipient } from '../../../../backups/keys.ts';
import type { ObjectStore } from '../../../../backups/object-store.ts';
import { probeStore } from '../../../../backups/probe.ts';
import { checkAddress, openStore } from '../../../../backups/store.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import {
  type BackupStore,
  DEFAULT_BACKUP_EVERY_MS,
  DEFAULT_REGION,
  DEFAULT_RETENTION,
  formatStore,
  isSameLocation,
  type StoreSettings,
} from '../../../../model/backups/store.ts';
import type {
  BackupStoreResponse,
  BackupStoreView,
} from '../../../../protocol/backups/store-schemas.ts';
import { API_ERRORS, fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { BodyOf } from '../../../../protocol/http.ts';
import { listOrigins } from '../../../backups/cluster-store.ts';
import { isPublicKey } from '../../../keys/recovery-key.ts';
import { hasJoined } from '../../../membership/address-book.ts';
import type { Caller } from '../../../shared/roles.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOrThrow } from '../propose.ts';

/** A follower waits 10 s for the leader by default, and the probes must end before that. */
const PROBE_MS = 7000;
/**
 * The extra time for the request to another manager that probes the store, and for its response.
 */
const RELAY_MS = 1000;
/** An estimate of the size of the command `setBackupStore`. */
const COMMAND_BYTES = 4096;

type Target = BodyOf<'probeBackupStore'>;

export function backupStoreHandlers(options: HandlersOptions) {
  const { replica, storeBackups } = options;
  return implement({
    getBackupStore: async () => {
      await replica.read();
      return toResponse(options);
    },

    setBackupStore: ({ body }, { caller }) => setStore(options, body, caller),

    removeBackupStore: async (_input, { caller }) => {
      await replica.read();
      if (replica.state.access.backupStore !== undefined)
        await proposeOrThrow(
          replica,
          { type: 'setBackupStore', settings: null, publicKey: null },
          caller,
        );
      storeBackups?.wake();
      return toResponse(options);
    },

    probeBackupStore: async ({ body }) => ({ warning: await probe(options, body) }),
  });
}

async function setStore(
  options: HandlersOptions,
  body: BodyOf<'setBackupStore'>,
  caller: Caller | null,
) {
  const { replica, storeBackups } = options;
  const address = parseAddress(body);

  await replica.read();
  const before = replica.state.access.backupStore;
  const { credentials, everyMs, keep } = fillOmittedSettings(body, before);

  const target = { ...address, credentials };
  const wanted = { ...target, everyMs, keep };
  const isUnchanged = before !== undefined && isDeepStrictEqual({ ...before, ...wanted }, before);
  const isReadOnly = isUnchanged ? before.isReadOnly : await hasBackupsOfOriginal(options, target);

  // A copy has its own recovery key, but in a drill the user presents the key of the original
  // cluster. A read-only store needs no key, so the presented key is ignored.
  const publicKey = isReadOnly ? null : (body.recoveryPublicKey ?? null);
  if (publicKey !== null) checkRecoveryKey(replica.state, publicKey);
  if (isUnchanged) return { ...toResponse(options), changed: false, warnings: [] };

  const alreadyWritesThere = isSameLocation(address, before) && before?.isReadOnly !== true;
  const needsKey = !isReadOnly && !alreadyWritesThere;
  if (needsKey && publicKey === null) throw keyNotShown(replica.state);

  const warnings = isReadOnly
    ? [describeReadOnly(formatStore(address))]
    : await probeFromAllManagers(options, target);

  const settings: StoreSettings = { ...wanted, isReadOnly };
  const command = { type: 'setBackupStore', settings, publicKey } as const;
  await proposeOrThrow(replica, command, caller, COMMAND_BYTES);
  storeBackups?.wake();
  return { ...toResponse(options), changed: true, warnings };
}

function parseAddress(body: BodyOf<'setBackupStore'>) {
  const address = {
    to: body.to.replace(/\/$/, ''),
    endpoint: body.endpoint?.replace(/\/+$/, '') ?? null,
    region: body.region ?? DEFAULT_REGION,
  };
  checkAddress(address);
  return address;
}

/**
 * An omitted setting keeps its stored value. A program may set the store at every start, and if an
 * admin has raised the retention since the last start, a return to the defaults would delete
 * backups.
 */
function fillOmittedSettings(body: BodyOf<'setBackupStore'>, before: BackupStore | undefined) {
  const every = body.every ?? before?.everyMs ?? DEFAULT_BACKUP_EVERY_MS;
  const everyMs = requireDuration('every', every);
  const keep = { ...(before?.keep ?? DEFAULT_RETENTION), ...body.keep };

  const credentials = body.credentials ? { ...body.credentials } : before?.credentials;
  if (credentials == null)
    throw fieldError(
      ['credentials'],
      'the cluster has no credentials for the store yet: give an access key',
    );
  requirePermanent(credentials);

  return { credentials, everyMs, keep };
}

/** Returns null if the cluster has no store. */
export function toStoreView({ replica, storeBackups }: HandlersOptions): BackupStoreView | null {
  const store = replica.state.access.backupStore;
  if (store === undefined) return null;
  const { to, endpoint, region, everyMs, keep, credentials, isReadOnly, last } = store;
  return {
    to,
    endpoint,
    region,
    everyMs,
    keep,
    hasCredentials: credentials !== null,
    isReadOnly,
    last,
    error: storeBackups?.error?.message ?? null,
    warning: storeBackups?.pruneWarning ?? null,
  };
}

function toResponse(options: HandlersOptions): BackupStoreResponse {
  const { recoveryKey } = options.replica.state.access;
  return { store: toStoreView(options), recipient: recoveryKey && toRecipient(recoveryKey) };
}

const describeReadOnly = (storeName: string): string =>
  `this cluster is an independent copy of the cluster whose backups are in ${storeName}, so it will only read that store, and will make no backups`;

function keyNotShown({ access: { recoveryKey } }: ClusterState): QuorateError {
  const advice =
    recoveryKey === null
      ? 'This cluster has no key yet. If you name a file that does not exist, the command line creates the key there'
      : 'If the key is lost, create a new key with quorate backup key';
  return new QuorateError(
    'recoveryKeyWrong',
    `backups in a store are useless without the recovery key, so you must show the key when you set a store (--recovery-key-file, or the option recoveryKey). ${advice}`,
  );
}

function checkRecoveryKey({ access: { recoveryKey } }: ClusterState, shown: string): void {
  if (!isPublicKey(shown))
    throw fieldError(['recoveryPublicKey'], 'this is not the public half of a recovery key');
  if (recoveryKey === null || recoveryKey === shown) return;
  throw new QuorateError(
    'recoveryKeyWrong',
    `this is not the recovery key of the cluster, whose public half is ${toRecipient(recoveryKey)}. Nothing was changed. If that key is lost, create a new key with quorate backup key`,
  );
}

/** Whether the store holds any object of a cluster that this cluster was copied from. */
async function hasBackupsOfOriginal(options: HandlersOptions, target: Target): Promise<boolean> {
  const origins = listOrigins(options.replica.state);
  if (origins.length === 0) return false;
  return withProbeLimits(options, target, async (store) => {
    for (const clusterId of origins) {
      for await (const _object of store.list(`${clusterId}/`)) return true;
    }
    return false;
  });
}

/** Any manager can become the leader, so each must be able to reach the store. Returns warnings. */
async function probeFromAllManagers(options: HandlersOptions, target: Target): Promise<string[]> {
  const { replica, config, call } = options;
  const others = replica.members.managers.filter(
    (manager) => manager.id !== config.serverId && hasJoined(manager),
  );

  const input = { params: {}, query: {}, body: target };
  const results = await Promise.allSettled([
    probe(options, target),
    ...others.map(async ({ name, api }) => {
      const result = await call.call(api, 'probeBackupStore', input, {
        timeoutMs: PROBE_MS + RELAY_MS,
      });
      if (result.kind === 'ok') return result.response.warning;

      // All errors of a store have the same HTTP status.
      const isStoreError =
        result.kind === 'rejected' && result.problem.status === API_ERRORS.storeUnreachable.status;
      if (isStoreError) throw new QuorateError(result.problem.code, result.problem.detail);
      return `manager ${name} did not respond, so it is not known whether that manager can reach the store`;
    }),
  ]);

  const warnings = new Set<string>();
  for (const result of results) {
    if (result.status === 'rejected') throw result.reason;
    if (result.value !== null) warnings.add(result.value);
  }
  return [...warnings];
}

/** Probes the store from this manager. Resolves with a warning or null, and rejects if it fails. */
const probe = (options: HandlersOptions, target: Target): Promise<string | null> =>
  withProbeLimits(options, target, (store) =>
    probeStore(store, options.config.clusterId, options.random),
  );

/** Sends each request only once, because a retry of the SDK would hide that a clock is wrong. */
async function withProbeLimits<Result>(
  { clock, config, openStore: open = openStore }: HandlersOptions,
  target: Target,
  work: (store: ObjectStore) => Promise<Result>,
): Promise<Result> {
  const controller = new AbortController();
  const store = await open(target, target.credentials, {
    signal: controller.signal,
    maxAttempts: 1,
  });

  const timeoutMessage = `${store.name} did not respond within ${PROBE_MS / 1000} s. Check the endpoint and the firewall`;
  const timer = clock.after(PROBE_MS, () =>
    controller.abort(new QuorateError('storeUnreachable', timeoutMessage)),
  );

  try {
    return await work(store);
  } catch (error) {
    if (!(error instanceof QuorateError)) throw error;
    throw new QuorateError(
      error.code,
      `manager ${config.name} cannot use the store: ${error.message}. Nothing was changed`,
    );
  } finally {
    timer.cancel();
    store.close();
  }
}
