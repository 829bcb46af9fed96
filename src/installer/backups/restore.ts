/** Gathers what the plan of a restore needs (plan.ts), and puts the backup on the first manager. */

import { existsSync } from 'node:fs';
import { readCredentials } from '../../backups/credentials.js';
import type { ObjectStore } from '../../backups/object-store.js';
import { openStore } from '../../backups/store.js';
import { clusterDigest } from '../../client/fetch-ca.js';
import type { BackupHeader } from '../../manager/backups/header.js';
import { parseAddressBook } from '../../manager/members/address-book.js';
import type { AtMostOnceCounts } from '../../model/attempts.js';
import { DEFAULT_BACKUP_EVERY_MS, DEFAULT_REGION } from '../../model/backups/store.js';
import { systemClock } from '../../shared/clock.js';
import { EXIT, ExitError, UsageError } from '../../terminal/exit.js';
import { refuseIfAny } from '../errors.js';
import type { Reached, RestoreRecord } from '../facts.js';
import type { BackupsSection, ClusterFile } from '../file.js';
import { report } from '../health.js';
import type { Host } from '../host.js';
import { runsManager } from '../layout.js';
import { makePlan } from '../make-plan.js';
import type { Plan, Situation } from '../plan.js';
import { getKeyFolder, readRecoveryKeys } from '../recovery-keys.js';
import { getShellRegion } from '../store.js';
import { findOldManagers } from './old-managers.js';
import {
  checkContinuation,
  checkOldManagers,
  checkTarget,
  findUnfinished,
  listSignsOfLife,
  planRestore,
  type RestoreRequest,
} from './plan.js';
import { fetchFromStore, findNewest, openFromFile, type RestoreSource } from './source.js';

export interface RestoreOptions extends RestoreRequest {
  /** Whether a drill gets the values of secrets. A real restore always gets them. */
  readonly withSecrets: boolean;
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

export class Restore {
  /** What the founder has counted in the backup, if this run has restored the backup. */
  atMostOnce: AtMostOnceCounts | undefined;
  readonly #options: RestoreOptions;
  readonly #file: ClusterFile;
  readonly #keys: readonly string[];
  readonly #backupFile: string | null;
  #source: RestoreSource | null = null;
  #mayBeAlive = false;
  #isConfirmed = false;

  /** Throws if the user has not given what every restore needs. */
  constructor(options: RestoreOptions, file: ClusterFile, recoveryKeyFiles: readonly string[]) {
    const { backup } = options;
    this.#options = options;
    this.#file = file;
    this.#backupFile = backup !== undefined && existsSync(backup) ? backup : null;

    if (file.backups === null && this.#backupFile === null)
      throw new UsageError(
        `--restore: ${backup === undefined ? '' : `there is no file ${backup}, and `}the cluster's file names no store. Add backups to that file, or name a backup file with --backup`,
      );
    const listed = file.machines.find(({ name }) => options.lostNodes.includes(name));
    if (listed !== undefined)
      throw new UsageError(
        `--lost ${listed.name}: this machine is in the file. If you have reinstalled it, its volumes will be restored without the flag. If it is gone, take it out of the file`,
      );

    this.#keys = readRecoveryKeys(recoveryKeyFiles);
    if (this.#keys.length === 0)
      throw new UsageError(
        `--restore needs the cluster's recovery key, and ${getKeyFolder()} has no keys. Name the key's file with --recovery-key-file`,
      );
    if (this.usesStore) readCredentials();
  }

  get uncheckedVolumes(): readonly string[] {
    return this.#options.uncheckedVolumes;
  }

  get lostNodes(): readonly string[] {
    return this.#options.lostNodes;
  }

  /** Whether the restored cluster gets the store of the file. A drill of a backup file needs no store. */
  get usesStore(): boolean {
    return this.#file.backups !== null && !(this.#options.isDrill && this.#backupFile !== null);
  }

  /** `folder` is a private folder that is removed when the run ends. */
  async makePlan(situation: Situation, hosts: readonly Host[], folder: string): Promise<Plan> {
    const unfinished = findUnfinished(situation);
    if (unfinished !== null) {
      refuseIfAny(checkContinuation(unfinished, this.#options));
      if (!unfinished.isDrill && situation.cluster.kind !== 'led' && !situation.hasStarted)
        await refuseIfOldClusterIsBack(unfinished, hosts);
      return makePlan(situation);
    }

    const { isDrill } = this.#options;
    refuseIfAny(checkTarget(situation, isDrill));

    this.#source ??= await (this.#backupFile === null
      ? this.#readStore((store) => fetchFromStore(store, this.#options, this.#keys, folder))
      : openFromFile(this.#backupFile, this.#keys));
    const { name, header } = this.#source;
    const { clusterId, timeline, createdAt } = header;

    // The cluster may have moved since an older backup was made, so its newest backup counts too.
    const newest =
      isDrill || !this.usesStore
        ? null
        : await this.#readStore((store) => findNewest(store, clusterId, this.#keys));
    const known = [header, newest?.header ?? header].flatMap(listManagers);
    const managers = [...new Map(known.map((each) => [each.api, each])).values()];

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

  async #readStore<Result>(read: (store: ObjectStore) => Promise<Result>): Promise<Result> {
    const backups = this.#file.backups as BackupsSection;
    const region = backups.region ?? getShellRegion() ?? DEFAULT_REGION;
    const store = await openStore({ ...backups, region }, readCredentials(), { readOnly: true });
    try {
      return await read(store);
    } finally {
      store.close();
    }
  }

  /**
   * If the plan has listed signs that the old cluster is alive, asks the user whether that cluster
   * is off for good. Ends the run unless the user says yes.
   */
  async confirm(): Promise<void> {
    if (!this.#mayBeAlive || this.#isConfirmed) return;
    this.#isConfirmed = await this.#options.confirm('Is the old cluster off for good?');
    if (!this.#isConfirmed) throw new ExitError(EXIT.failed);
  }

  /** Puts the backup into the data directory of the founder. The caller starts its unit. */
  async fill(
    founder: Reached,
    record: RestoreRecord,
    reached: readonly Reached[],
    getHost: (machine: Reached) => Host,
  ): Promise<void> {
    const { read, recoveryKey } = this.#source as RestoreSource;
    const host = getHost(founder);
    for (const machine of reached.filter(runsManager)) await getHost(machine).noteRestoring(record);

    report(founder, 'restoring the backup');
    if (founder.facts.isDiskMissing) await host.stopIfEmpty();
    await host.install(founder.wanted, null);
    await host.stopIfEmpty();

    // A drill that gets no secrets has no use for the key, so the key stays on this computer.
    const needsKey = !record.isDrill || this.#options.withSecrets;
    const { cluster: clusterId, atMostOnce } = await host.restore(
      read(),
      record.isDrill,
      needsKey ? recoveryKey : null,
    );
    this.atMostOnce = atMostOnce;
    // The checklist needs these counts, and a later run may be the one that prints the checklist.
    if (atMostOnce !== undefined) await host.noteRestoring({ ...record, atMostOnce });

    await host.install(founder.wanted, clusterDigest(clusterId));
    report(founder, `starting cluster ${clusterId}`);
  }
}

/** The old managers may have come back while the restore was interrupted. */
async function refuseIfOldClusterIsBack(record: RestoreRecord, hosts: readonly Host[]) {
  // The restored cluster has the same id, and may have the same addresses, but it has a new timeline.
  const found = await findOldManagers(
    hosts,
    record.managers,
    ({ id, timeline }) => id === record.clusterId && timeline === record.timeline,
  );
  refuseIfAny(checkOldManagers(found));
}
