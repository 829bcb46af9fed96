/** What the tests of volume backups share: a cluster with a real store, and a small SQLite service. */
import { execFileSync, spawnSync } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { startFaultyProxy } from '../../support/backups/faulty-proxy.ts';
import { type StoreKind, skipWithout, startStore } from '../../support/backups/stores.ts';
import { type TestCluster, temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

export const skipWithoutTools = (kind: StoreKind): string | false =>
  skipWithout(kind) ||
  (spawnSync('sqlite3', ['-version']).status !== 0 && 'sqlite3 is not installed');

/** Gives the cluster a store, which all requests reach through a proxy. */
export async function addStore(t: Test, cluster: TestCluster, kind: StoreKind) {
  const store = await startStore(t, kind);
  const proxy = await startFaultyProxy(t, store.address.endpoint);

  const { text: key, publicKey } = createRecoveryKey();
  await cluster.client.ca.setRecoveryKey(publicKey);
  const keyFile = join(temporary(t), 'key');
  writeFileSync(keyFile, key);

  const { credentials, address } = store;
  await cluster.client.backups.setStore({
    ...address,
    endpoint: proxy.endpoint,
    credentials,
    recoveryKey: key,
  });

  const restoreArgs = (name: string, ...flags: string[]) => [
    'volumes',
    'restore',
    name,
    '--recovery-key-file',
    keyFile,
    '--yes',
    ...flags,
  ];
  return { store, proxy, key, keyFile, restoreArgs };
}

/** Waits until a volume has a backup, and no backup or restore of it is under way. */
export const waitForBackup = ({ client }: TestCluster, name: string) =>
  waitFor(`a backup of ${name}`, async () => {
    const { backup } = await client.volumes.get(name);
    if (backup?.error) throw new Error(backup.error);
    return backup?.taskId === null && backup.last;
  });

/**
 * An application whose service keeps SQLite in the volume `db`, and files in `files`. Its
 * commands pass gates, at which a test can hold them. A gate is a file: while the file exists, the
 * command waits.
 */
export function createNotes(t: Test, cluster: TestCluster, application = 'notes') {
  const folder = temporary(t);
  chmodSync(folder, 0o755);
  const at = (...names: string[]): string => join(folder, ...names);

  mkdirSync(at('gates'));
  const gate = (name: string): string =>
    `while [ -e ${at('gates', name)} ]; do touch ${at('gates', name)}.reached; sleep 0.05; done`;
  const isTemporary = 'case $QUORATE_VOLUME_DB in *.restore-*) true;; *) false;; esac';
  const sh = (script: string) => ['sh', '-c', script];
  const DUMP = sh(`sqlite3 $QUORATE_VOLUME_DB/db .dump; ${gate('dump')}`);
  const RESTORE = sh(`sqlite3 -bail $QUORATE_VOLUME_DB/db && { ${gate('load')}; }`);
  const onStop = `if ${isTemporary}; then ${gate('stopTemporary')}; else ${gate('stop')}; fi; exit`;

  return {
    /** A path in the test's folder. `at(node, volume)` is the directory of a volume. */
    at,
    startWorker: (node: string, ...args: string[]) =>
      cluster.local.startWorker(node, ['--volumes', at(node), ...args]).ready,
    apply: ({ dump = DUMP, restore = RESTORE } = {}) =>
      cluster.client.apply({
        name: application,
        services: {
          app: {
            command: sh(
              `trap '${onStop}' TERM; echo the app starts; while :; do sleep 0.1 & wait; done`,
            ),
            volumes: [{ name: 'db' }, { name: 'files' }],
            stopTimeout: '1m',
            update: { minHealthyTime: 0 },
          },
        },
        volumes: {
          db: { backup: { dump, restore, ready: sh(gate('ready')) } },
          files: { backup: { live: true, keep: { last: 2, hourly: 0, daily: 0 } } },
        },
      }),
    /** Runs SQL on the database in a volume's directory. */
    query: (directory: string, sql: string): string =>
      execFileSync('sqlite3', [join(directory, 'data/db'), sql], { encoding: 'utf8' }).trim(),
    /** Closes a gate. `reached` resolves when a command waits there. */
    close(name: string) {
      const path = at('gates', name);
      rmSync(`${path}.reached`, { force: true });
      writeFileSync(path, '');
      return {
        reached: () => waitFor(`the gate ${name}`, () => existsSync(`${path}.reached`)),
        open: () => rmSync(path),
      };
    },
    waitUntilHealthy: (node: string) =>
      waitFor(`the service on ${node}`, async () =>
        (await cluster.client.services.get(`${application}.app`)).instances.some(
          ({ state, nodeId }) => state === 'healthy' && nodeId === node,
        ),
      ),
    /** Waits until a node has nothing that an unfinished restore has left. */
    waitUntilTidy: (node: string) =>
      waitFor(
        `${node} to tidy up`,
        () => !readdirSync(at(node)).some((name) => /^\.(restore|tmp)-/.test(name)),
      ),
  };
}
