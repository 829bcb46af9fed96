/** Gathers what the plan of a restore needs (plan.ts), and puts the backup on the first manager. */

import { existsSync } from 'node:fs';
import { readStoreCredentials } from '../../backups/credentials.ts';
import { toPublicKey, toRecipient } from '../../backups/keys.ts';
import type { ObjectStore } from '../../backups/object-store.ts';
import { findBackupWithOtherKey } from '../../backups/replaced-key.ts';
import { openStore } from '../../backups/store.ts';
import { clusterDigest } from '../../client/access/fetch-ca.ts';
import type { BackupHeader } from '../../manager/backups/header.ts';
import { findFileWithOtherKey } from '../../manager/backups/newer-files.ts';
import { parseAddressBook } from '../../manager/membership/address-book.ts';
import { DEFAULT_BACKUP_EVERY_MS, DEFAULT_REGION } from '../../model/backups/store.ts';
import type { AtMostOnceCounts } from '../../model/tasks/attempts.ts';
import { systemClock } from '../../shared/clock.ts';
import { EXIT, ExitError, UsageError } from '../../terminal/exit.ts';
import { chooseNextKey, type NextKey } from '../../terminal/next-key.ts';
import { print } from '../../terminal/output.ts';
import { getShellRegion } from '../backup-store.ts';
import type { BackupsSection, ClusterFile } from '../cluster-file.ts';
import { refuseIfAny } from '../errors.ts';
import { runsManager } from '../layout.ts';
import { report } from '../machines/health.ts';
import type { Host } from '../machines/host.ts';
import type { Reached, RestoreRecord } from '../plan/facts.ts';
import { makePlan } from '../plan/make-plan.ts';
import type { Plan, Situation } from '../plan/plan.ts';
import { addRecoveryKey, getKeyFolder, readGivenOrSavedKeys } from '../recovery-keys.ts';
import { findOldManagers } from './old-managers.ts';
import {
  checkContinuation,
  checkOldManagers,
  checkTarget,
  findUnfinished,
  listSignsOfLife,
  planRestore,
  type RestoreRequest,
} from './plan.ts';
import { fetchFromStore, findNewest, openFromFile, type RestoreSource } from './source.ts';

export interface RestoreOptions extends RestoreRequest {
  /** Whether a drill gets the values of secrets. A real restore always gets them. */
  readonly withSecrets: boolean;
  /** The value of --next-key. */
  readonly nextKey?: NextKey | undefined;
  /** The workers that are not in the file, and that the user has declared lost with --lost. */
  readonly lostNodes: readonly string[];
  /** The names from --skip-check. */
  readonly uncheckedVolumes: readonly string[];
  /** Resolves with whether the user agrees. */
  confirm(question: string): Promise<boolean>;
}

const MAY_BE_ALIVE =
  'The old cluster may still be running where these machines cannot reach it. If it is, you will have two clusters, and workers that reach both will stop the old managers. To rehearse a restore, use --drill.';

const listManagers = ({ meta }: BackupHeader): RestoreRecord['managers'] =>
  parseAddressBook(meta.configuration).managers.map(({ name, api }) => ({ name, api }));

/**
 * One run of `quorate cluster apply --restore`, which calls `makePlan`, `confirm` and `putBackup`
 * in that order. The *founder* is the machine that gets the backup. A *drill* is a rehearsal, which
 * restores an independent copy and leaves the old cluster alone.
 */
export class Restore {
  /**
   * How many tasks in the backup have `maxAttempts: 1`. Set once this run has restored the backup.
   */
  atMostOnce: AtMostOnceCounts | undefined;
  readonly options: RestoreOptions;
  readonly #file: ClusterFile;
  readonly #keys: readonly string[];
  /** The path from --backup if it names a local file. Null if the backup comes from the store. */
  readonly #backupFile: string | null;
  /** The checked backup. `makePlan` opens it only once, even if the run plans again. */
  #source: RestoreSource | null = null;
  /** Whether the latest plan has found signs that the old cluster is still running. */
  #mayBeAlive = false;
  #isConfirmed = false;
  /** Undefined until the user has chosen, or it is known that there is nothing to choose. */
  #nextKey: NextKey | undefined;

  /** Throws if the user has not given what every restore needs. */
  constructor(options: RestoreOptions, file: ClusterFile, recoveryKeyFiles: readonly string[]) {
    const { backup } = options;
    this.options = options;
    this.#file = file;
    this.#nextKey = options.nextKey;
    this.#backupFile = backup !== undefined && existsSync(backup) ? backup : null;

    if (file.backups === null && this.#backupFile === null) {
      const missingFile = backup === undefined ? '' : `there is no file ${backup}, and `;
      throw new UsageError(
        `--restore: ${missingFile}the cluster's file names no store. Add backups to that file, or name a backup file with --backup`,
      );
    }

    const listed = file.machines.find(({ name }) => options.lostNodes.includes(name));
    if (listed !== undefined)
      throw new UsageError(
        `--lost ${listed.name}: this machine is in the file. If you have reinstalled it, its volumes will be restored without the flag. If it is gone, take it out of the file`,
      );

    this.#keys = readGivenOrSavedKeys(recoveryKeyFiles);
    if (this.#keys.length === 0)
      throw new UsageError(
        `--restore needs the cluster's recovery key, and ${getKeyFolder()} has no keys. Name the key's file with --recovery-key-file`,
      );

    // This throws if the credentials are missing, before any machine is changed.
    if (this.usesStore) readStoreCredentials();
  }

  /**
   * Whether the restored cluster gets the store of the file. A drill of a backup file needs no
   * store.
   */
  get usesStore(): boolean {
    const isDrillOfFile = this.options.isDrill && this.#backupFile !== null;
    return this.#file.backups !== null && !isDrillOfFile;
  }

  /** `folder` is a private folder that is removed when the run ends. */
  async makePlan(situation: Situation, hosts: readonly Host[], folder: string): Promise<Plan> {
    const unfinished = findUnfinished(situation);
    if (unfinished === null) return this.#planNewRestore(situation, hosts, folder);

    // The backup is already in place, so the ordinary plan does the rest.
    refuseIfAny(checkContinuation(unfinished, this.options));
    const isRestoredClusterUp = situation.cluster.kind === 'led' || situation.hasStartedManagers;
    if (!unfinished.isDrill && !isRestoredClusterUp)
      await refuseIfOldClusterIsBack(unfinished, hosts);
    return makePlan(situation);
  }

  async #planNewRestore(
    situation: Situation,
    hosts: readonly Host[],
    folder: string,
  ): Promise<Plan> {
    const { isDrill } = this.options;
    refuseIfAny(checkTarget(situation, isDrill));

    this.#source ??= await this.#openSource(folder);
    const { name, header } = this.#source;
    const { clusterId, timeline, createdAt } = header;

    // The cluster may have moved since an older backup was made, so its newest backup counts too.
    const newest =
      isDrill || !this.usesStore
        ? null
        : await this.#readStore((store) => findNewest(store, clusterId, this.#keys));
    const known = [header, newest?.header ?? header].flatMap(listManagers);
    const managersByAddress = new Map(known.map((manager) => [manager.api, manager]));
    const managers = [...managersByAddress.values()];

    const backup = { backup: name, clusterId, timeline, createdAt, managers, isDrill };
    const plan = planRestore(situation, backup);
    if (isDrill) return plan;

    const found = await findOldManagers(hosts, managers, ({ id }) => id === clusterId);
    refuseIfAny(checkOldManagers(found));

    const signs = listSignsOfLife(situation, {
      managers: found,
      newestBackupAgeMs: newest && systemClock.wallMs() - newest.createdAt,
      everyMs: this.#file.backups?.everyMs ?? DEFAULT_BACKUP_EVERY_MS,
    });
    this.#mayBeAlive = signs.length > 0;
    return this.#mayBeAlive ? { ...plan, notes: [...plan.notes, ...signs, MAY_BE_ALIVE] } : plan;
  }

  #openSource(folder: string): Promise<RestoreSource> {
    if (this.#backupFile !== null) return openFromFile(this.#backupFile, this.#keys);
    return this.#readStore((store) => fetchFromStore(store, this.options, this.#keys, folder));
  }

  async #readStore<Result>(read: (store: ObjectStore) => Promise<Result>): Promise<Result> {
    const backups = this.#file.backups as BackupsSection;
    const region = backups.region ?? getShellRegion() ?? DEFAULT_REGION;
    const store = await openStore({ ...backups, region }, readStoreCredentials(), {
      readOnly: true,
    });
    try {
      return await read(store);
    } finally {
      store.close();
    }
  }

  /**
   * If the plan has listed signs that the old cluster is alive, asks the user whether that cluster
   * is off for good. Ends the run unless the user says yes. Also asks which recovery key the
   * cluster should use, if the key of the backup was replaced.
   */
  async confirm(): Promise<void> {
    // A run that continues a restore opens no backup.
    if (this.#source !== null && !this.options.isDrill)
      this.#nextKey ??= await chooseNextKey(await this.#findNewerKey(this.#source));

    if (!this.#mayBeAlive || this.#isConfirmed) return;
    this.#isConfirmed = await this.options.confirm('Is the old cluster off for good?');
    if (!this.#isConfirmed) throw new ExitError(EXIT.failed);
  }

  async #findNewerKey({ header, recoveryKey }: RestoreSource): Promise<string | null> {
    const recipient = toRecipient(toPublicKey(recoveryKey));
    const inStore = this.usesStore
      ? await this.#readStore((store) => findBackupWithOtherKey(store, header, recipient))
      : null;
    if (inStore !== null || this.#backupFile === null) return inStore;
    return findFileWithOtherKey(this.#backupFile, header, recoveryKey);
  }

  /** Returns the public half of a new key, which is on the user's disk before the cluster has it. */
  async #createNextKey(clusterId: string): Promise<string> {
    const { publicKey, advice } = await addRecoveryKey(clusterId);
    print(`The restored cluster gets a new key: ${advice}.`);
    return publicKey;
  }

  /** Puts the backup into the data directory of the founder. The caller starts its unit. */
  async putBackup(
    founder: Reached,
    record: RestoreRecord,
    reached: readonly Reached[],
    getHost: (machine: Reached) => Host,
  ): Promise<void> {
    const { read, recoveryKey } = this.#source as RestoreSource;
    const host = getHost(founder);
    for (const machine of reached.filter(runsManager)) await getHost(machine).noteRestoring(record);

    report(founder, 'restoring the backup');
    // No process may use the data directory during the restore. A unit that is waiting for its disk
    // would start as soon as its files are installed, so that unit is stopped first. A new machine
    // has a unit to stop only after the installation.
    if (founder.facts.isDiskMissing) await host.stopIfEmpty();
    await host.install(founder.wanted, null);
    await host.stopIfEmpty();

    // A drill that gets no secrets has no use for the key, so the key stays on this computer.
    const needsKey = !record.isDrill || this.options.withSecrets;
    const { cluster: clusterId, atMostOnce } = await host.restore(
      read(),
      record.isDrill,
      needsKey ? recoveryKey : null,
      this.#nextKey === 'new' ? await this.#createNextKey(record.clusterId) : null,
    );
    this.atMostOnce = atMostOnce;
    // The checklist needs these counts, and a later run may be the one that prints the checklist.
    if (atMostOnce !== undefined) await host.noteRestoring({ ...record, atMostOnce });

    // The first installation named no cluster (null). Now the machine's record can name it.
    await host.install(founder.wanted, clusterDigest(clusterId));
    report(founder, `starting cluster ${clusterId}`);
  }
}

/** The old managers may have come back while the restore was interrupted. */
async function refuseIfOldClusterIsBack(record: RestoreRecord, hosts: readonly Host[]) {
  // The restored cluster has the same id, and may have the same addresses, but it has a new
  // timeline.
  const found = await findOldManagers(
    hosts,
    record.managers,
    ({ id, timeline }) => id === record.clusterId && timeline === record.timeline,
  );
  refuseIfAny(checkOldManagers(found));
}
