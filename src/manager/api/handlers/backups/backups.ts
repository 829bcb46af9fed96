/*
 * The routes that make and download backups of the cluster, and list and delete those in the store.
 */
import {
  chooseBackup,
  deleteBackup,
  describeBackups,
  listBackups,
} from '../../../../backups/catalog.ts';
import { openEncrypted } from '../../../../backups/download.ts';
import type { ObjectStore } from '../../../../backups/object-store.ts';
import type { BackupRef } from '../../../../model/backups/store.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import { sleep } from '../../../../shared/clock.ts';
import { listOrigins, openClusterStore, requireStore } from '../../../backups/cluster-store.ts';
import { createBackup as streamFreshBackup } from '../../../backups/create.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { implement } from '../../api.ts';
import { formatCursor, parseCursor } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOrThrow } from '../propose.ts';
import { DEFAULT_PAGE_SIZE } from '../read-consistency.ts';

/**
 * A follower waits 10 s for the leader by default, and should get the store's error before that.
 */
const STORE_TIMEOUT_MS = 9000;
const POLL_MS = 50;

/** Runs `work` with the cluster's store, and gives up before a forwarding follower times out. */
export async function withStore<Result>(
  options: HandlersOptions,
  work: (store: ObjectStore) => Promise<Result>,
): Promise<Result> {
  const { replica, clock } = options;
  await replica.read();

  const controller = new AbortController();
  const store = await openClusterStore(
    replica.state,
    { signal: controller.signal },
    options.openStore,
  );

  const timeoutMessage = `${store.name} did not respond within ${STORE_TIMEOUT_MS / 1000} s. Check the store, or read it without the managers: quorate backup list --from s3://BUCKET/PREFIX`;
  const timer = clock.after(STORE_TIMEOUT_MS, () =>
    controller.abort(new QuorateError('storeUnreachable', timeoutMessage)),
  );

  try {
    return await work(store);
  } finally {
    timer.cancel();
    store.close();
  }
}

export function backupHandlers(options: HandlersOptions) {
  const { replica, clock, storeBackups } = options;

  return implement({
    getBackup: async ({ query: { id } }, { signal }) => {
      if (id === undefined) return streamFreshBackup(options);

      const ref = await withStore(options, async (store) =>
        chooseBackup(await listBackups(store), { id }),
      );
      return streamStoredBackup(options, ref, signal);
    },

    createBackup: async ({ query }, { signal }) => {
      const deadline = clock.nowMs() + requireDuration('wait', query.wait);
      await replica.read();
      if (requireStore(replica.state).isReadOnly) throw originIsProtected();
      if (storeBackups === undefined)
        throw new QuorateError('invalidRequest', 'a test cluster uploads no backups');

      // The first request has no revision, and asks for a backup. The client then polls with the
      // revision from the response, until the store has a backup that includes that revision.
      const revision = Math.min(query.revision ?? Number.POSITIVE_INFINITY, replica.state.revision);
      if (query.revision === undefined) storeBackups.request(revision);

      for (;;) {
        if (!replica.isLeader) throw replica.noLeader();
        const backup = storeBackups.poll(revision);
        if (backup !== null || signal.aborted || clock.nowMs() >= deadline)
          return { revision, backup };
        await sleep(clock, POLL_MS);
      }
    },

    listBackups: ({ query: { id, limit = DEFAULT_PAGE_SIZE, cursor } }) =>
      withStore(options, async (store) => {
        const afterId = parseCursor(replica, cursor);
        const all = (await listBackups(store)).filter((ref) => id === undefined || ref.id === id);
        const cursorIndex = all.findIndex((ref) => ref.id === afterId);
        const isCursorGone = afterId !== null && cursorIndex < 0;
        if (isCursorGone)
          throw new QuorateError(
            'cursorExpired',
            `the backup ${afterId} has just been deleted: begin the list again`,
          );

        const start = afterId === null ? 0 : cursorIndex + 1;
        const page = all.slice(start, start + limit);
        const hasMore = start + limit < all.length;
        const lastId = hasMore ? (page.at(-1)?.id ?? null) : null;
        return {
          backups: await describeBackups(store, page),
          cursor: formatCursor(replica, lastId),
        };
      }),

    deleteBackup: async ({ params: { id } }, { caller }) => {
      await withStore(options, async (store) => {
        const ref = chooseBackup(await listBackups(store), { id });
        if (listOrigins(replica.state).includes(ref.source.clusterId)) throw originIsProtected();
        await deleteBackup(store, ref);
      });

      // The backup is already gone from the store. The command records that in the cluster.
      const { revision } = await proposeOrThrow(replica, { type: 'deleteBackup', id }, caller);
      storeBackups?.wake();
      return { revision };
    },
  });
}

/**
 * Opens its own store, because a download may take longer than `withStore` allows. Resolves only
 * when the store has begun to send, because a response that has begun cannot carry an error.
 */
async function streamStoredBackup(options: HandlersOptions, ref: BackupRef, signal: AbortSignal) {
  const store = await openClusterStore(options.replica.state, { signal }, options.openStore);
  try {
    return closeAfter(await openEncrypted(store, ref), store);
  } catch (error) {
    store.close();
    throw error;
  }
}

async function* closeAfter(bytes: AsyncIterable<Uint8Array>, store: ObjectStore) {
  try {
    yield* bytes;
  } finally {
    store.close();
  }
}

export const originIsProtected = (): QuorateError =>
  new QuorateError(
    'storeAccessDenied',
    'this cluster is an independent copy, so it never adds to or deletes from the backups of the original cluster. To back up the copy, give it a store with another prefix',
  );
