/**
 * What can be done to one machine. `cluster apply` does it over SSH, and `cluster install` on the
 * machine itself. Each operation can be repeated after an interruption. The operations use only
 * commands that the previous release has, so the package may be older than this program.
 *
 * Each operation is a bash script that runs as root. A script that changes the machine goes through
 * `#change`, which gives the script two shell functions:
 *
 * - `put` replaces a file atomically.
 * - `fence` locks the file `BUSY` through descriptor 8, so that only one script runs at a time. It
 *   then ends the script unless this run still holds the machine's lock (lock.ts). Every script
 *   begins with `fence`. A script that waits for an upload unlocks `BUSY` with `flock -u 8`, and
 *   calls `fence` again afterwards.
 *
 * "The unit" is Quorate's systemd service. layout.ts explains the paths, such as `CURRENT`.
 */

import { createReadStream } from 'node:fs';
import type { Readable } from 'node:stream';
import { JOINING, KEYS } from '../../../storage/directory.ts';
import type { AtMostOnceCounts } from '../../model/tasks/attempts.ts';
import { shellQuote as quote } from '../../model/text/shell.ts';
import { formatToken, parseToken } from '../../protocol/token.ts';
import { systemClock } from '../../shared/clock.ts';
import type { Machine } from '../cluster-file.ts';
import { ConnectionLost, InstallError } from '../errors.ts';
import {
  API_PORT,
  BUSY,
  CREATING,
  CURRENT,
  DATA_RECORD,
  DATA_ROOT,
  formatAddress,
  getDataDir,
  getSettingsFile,
  getUnit,
  HOLDER,
  JOIN_TOKEN,
  NEEDRESTART_FILE,
  PREPARE_REBOOT,
  PREPARED,
  PREPARING,
  RELEASES,
  RESTORING,
  ROLLBACK,
  ROOT,
  RUNTIMES,
  runsManager,
  SYSTEM_RECORD,
} from '../layout.ts';
import type {
  Installation,
  MachineFacts,
  MachineRecord,
  Preparing,
  RestoreRecord,
  Rollback,
  UnitFacts,
} from '../plan/facts.ts';
import { findBackupFolder, formatDropIn, NEEDRESTART_RULE } from '../settings.ts';
import {
  formatFactsScript,
  formatHasData,
  formatTokensScript,
  formatUnitScript,
  parseFacts,
  parseUnit,
} from './inspect.ts';
import { formatPrepareScript, REBOOT_STATE_SCRIPT, type RebootState } from './prepare-script.ts';
import { runScript, type Shell, SSH_FAILED, summarize } from './shell.ts';

/**
 * `config check`, and the agent that creates or restores a cluster, read a token but do not use it.
 */
const PLACEHOLDER_TOKEN = formatToken({
  role: 'admin',
  cluster: '0'.repeat(8),
  id: '0'.repeat(8),
  secret: '0'.repeat(40),
  caFingerprint: '0'.repeat(32),
});
/** A script exits with this code if its run no longer holds the lock of the machine. */
const FENCED = 75;

/**
 * Defines `put PATH MODE OWNER TEXT`, which replaces a file atomically. `printf` is built into the
 * shell, so TEXT, which may be a secret, never appears in the list of processes.
 */
const PUT = `put() { (umask 077; printf %s "$4" >"$1.new"); chmod $2 "$1.new"; chown $3 "$1.new"; sync "$1.new"; mv -f "$1.new" "$1"; }`;

export class Host {
  readonly machine: Machine;
  readonly shell: Shell;
  /** Identifies this run in the lock. */
  readonly holder: string;
  /** Throws if the run has lost its lock. `ClusterLock` sets this when it locks the machine. */
  assertMayChange: () => void = () => {};
  readonly #unit: string;
  readonly #dataDir: string;
  /** The user of the unit, and the prefix that runs a command as that user. */
  readonly #user: string;
  readonly #asUser: string;

  constructor(machine: Machine, shell: Shell, holder: string) {
    this.machine = machine;
    this.shell = shell;
    this.holder = holder;
    this.#unit = getUnit(machine.role);
    this.#dataDir = getDataDir(machine.role);
    this.#user = machine.role === 'manager' ? 'quorate' : 'root';
    this.#asUser = machine.role === 'manager' ? 'runuser -u quorate -- ' : '';
  }

  async readFacts(): Promise<MachineFacts> {
    const { role } = this.machine;
    const sentAt = systemClock.wallMs();
    const output = await this.#run(
      'run bash as root. Log in as root, or allow sudo without a password',
      formatFactsScript(role),
    );
    return parseFacts(role, output, sentAt, systemClock.wallMs());
  }

  async readUnit(): Promise<UnitFacts> {
    return parseUnit(await this.#run('ask systemd', formatUnitScript(this.machine.role)));
  }

  async readTokens(): Promise<string[]> {
    const output = await this.#run('read its keys', formatTokensScript(this.machine.role));
    return output.split('\n').filter((line) => parseToken(line) !== null);
  }

  /** The last lines that the unit has logged. Never rejects. */
  readLog(): Promise<string> {
    const script = `journalctl -u ${this.#unit} -n 12 -o cat --no-pager | cut -c 1-500`;
    return this.#run('read its log', script).catch(() => '');
  }

  /** Resolves with true if the script has begun a reboot. */
  async prepare(path: string, checksum: string): Promise<boolean> {
    const script = formatPrepareScript(checksum);
    return (await this.#change('run the prepare script', script, createReadStream(path))) !== '';
  }

  async readRebootState(): Promise<RebootState> {
    return (await this.#run('look for a reboot', REBOOT_STATE_SCRIPT)).trim() as RebootState;
  }

  async markPrepared(checksum: string): Promise<void> {
    const script = `put ${PREPARED} 644 root ${checksum}; rm -f ${PREPARE_REBOOT}`;
    await this.#change('record the prepare script', script);
  }

  /** Tells later runs which machine is being prepared, in case that machine does not come back. */
  async notePreparing(preparing: Preparing | null): Promise<void> {
    const script =
      preparing === null
        ? `rm -f ${PREPARING}`
        : `mkdir -p ${ROOT}; put ${PREPARING} 644 root ${quote(JSON.stringify(preparing))}`;
    await this.#change('record the progress of the prepare script', script);
  }

  /** `archive` is a compressed executable. */
  async uploadRuntime(runtime: string, archive: string): Promise<void> {
    const advice =
      'Node.js needs glibc, libstdc++ and libatomic. Small images lack the last one: install libatomic1 on Debian or Ubuntu, or libatomic on RHEL, and run the command again.';
    await this.#upload('run Node.js', `${RUNTIMES}/${runtime}`, archive, [
      'gzip -d >$part/node',
      'chmod 755 $part/node',
      `$part/node --version || { echo ${quote(advice)} >&2; exit 1; }`,
    ]);
  }

  /** `archive` is a compressed tar file with node_modules. */
  async uploadRelease(release: string, runtime: string, archive: string): Promise<void> {
    const target = `${RELEASES}/${release}`;
    // The paths do not go through the link, so a running process keeps loading its own files.
    const launcher = `#!/bin/sh\nexec ${target}/node ${target}/node_modules/quorate/dist/bin/quorate.js "$@"\n`;
    await this.#upload('unpack the release', target, archive, [
      'tar -xzf - -C $part --no-same-owner',
      `ln -s ${RUNTIMES}/${runtime}/node $part/node`,
      `put $part/quorate 755 root ${quote(launcher)}`,
    ]);
  }

  /**
   * Fills the directory `$part`, and gives it its name only when it is complete.
   *
   * If the user's computer falls asleep during an upload, this script will wait for the rest of its
   * input until sshd gives up, which can take hours. So the script does not hold `BUSY` while it
   * reads, and it writes into a directory of its own, which the next upload will remove.
   */
  async #upload(what: string, target: string, archive: string, fill: string[]): Promise<void> {
    const script = `rm -rf ${ROOT}/upload* || true; mkdir -p ${RELEASES} ${RUNTIMES}
part=$(mktemp -d ${ROOT}/upload.XXXXXX); chmod 755 $part
trap 'rm -rf $part; fence' EXIT; flock -u 8
${fill.join('\n')}
sync -f $part; fence; mv -T $part ${target}`;
    await this.#change(what, script, createReadStream(archive));
  }

  /** Creates the users, and rejects unless `config check` of the release accepts the settings. */
  async checkSettings({ release, settings }: Installation): Promise<void> {
    const { name, role, address } = this.machine;
    // The check must pass before the machine has joined, so it sees an empty data directory.
    const cluster =
      role === 'manager'
        ? `QUORATE_INITIAL_CLUSTER=${name}=${formatAddress(address, API_PORT)}`
        : '';
    const script = `mkdir -p /etc/sysusers.d
cp ${RELEASES}/${release}/node_modules/quorate/deploy/systemd/quorate.conf /etc/sysusers.d/
systemd-sysusers quorate.conf 2>/dev/null
install -d -g quorate -m 750 /etc/quorate
file=${getSettingsFile(role)}.check; trap 'rm -f $file' EXIT
put $file 640 root:quorate ${quote(settings)}
export QUORATE_DATA_DIR=${this.#dataDir}.check QUORATE_TOKEN=${PLACEHOLDER_TOKEN} ${cluster}
${this.#asUser}${RELEASES}/${release}/quorate config check $file --for ${role} >/dev/null`;
    await this.#change('pass the check of its settings, so nothing was restarted', script);
  }

  /**
   * Writes what the next start of the unit will use. It does not affect a running process.
   * `cluster` is the digest of the cluster's id for the machine's record, or null if not yet known.
   */
  async install({ release, settings }: Installation, cluster: string | null): Promise<void> {
    const { role } = this.machine;
    const backups = runsManager(this.machine) ? findBackupFolder(settings) : null;
    const unitFile = `/etc/systemd/system/${this.#unit}`;
    const createBackupFolder = backups === null ? '' : this.#formatBackupFolder(backups);

    // Write the unit, its drop-in file and the settings. Then switch the link `CURRENT` to the
    // release, by a rename so that the switch is atomic.
    const script = `${this.#formatRecord(cluster)}
${createBackupFolder}
mkdir -p ${unitFile}.d /usr/local/bin $(dirname ${NEEDRESTART_FILE})
put ${NEEDRESTART_FILE} 644 root ${quote(NEEDRESTART_RULE)}
put ${unitFile} 644 root "$(cat ${RELEASES}/${release}/node_modules/quorate/deploy/systemd/${this.#unit})"$'\\n'
put ${unitFile}.d/cluster.conf 644 root ${quote(formatDropIn(role, settings))}
put ${getSettingsFile(role)} 640 root:quorate ${quote(settings)}
ln -sfn ${RELEASES}/${release} ${CURRENT}.new; mv -T ${CURRENT}.new ${CURRENT}
ln -sfn ${CURRENT}/quorate /usr/local/bin/quorate
systemctl daemon-reload`;
    await this.#change('install its files', script);
  }

  #formatRecord(cluster: string | null): string {
    const { name, role } = this.machine;
    const record = quote(`${JSON.stringify({ name, role, cluster } satisfies MachineRecord)}\n`);
    // The record on the data disk comes first, because the other record alone means a missing disk.
    return `mkdir -p ${DATA_ROOT}
put ${DATA_RECORD} 644 root ${record}
put ${SYSTEM_RECORD} 644 root ${record}`;
  }

  #formatBackupFolder(path: string): string {
    return `[ -d ${path} ] || install -d -m 700 ${path}
${this.#asUser}test -w ${path} || chown ${this.#user} ${path}`;
  }

  /**
   * Stops a unit that an interrupted run may have started. Returns false if the machine has become
   * a member since its facts were gathered. Its data must then be left alone.
   */
  async stopIfEmpty(): Promise<boolean> {
    const hasData = formatHasData(this.machine.role);
    // Look for data a second time, because the process may have joined just before it stopped.
    const script = `${hasData} || systemctl disable --quiet --now ${this.#unit}
${hasData} || echo empty`;
    return (await this.#change('stop its unit', script)) !== '';
  }

  /**
   * Removes what an interrupted `init` or `join` has left. It never touches the data of a member.
   */
  #formatReset(): string {
    return `if ${formatHasData(this.machine.role)}; then echo 'The data directory is not empty.' >&2; exit 1; fi
install -d -m 700 -o ${this.#user} ${this.#dataDir}
rm -rf ${this.#dataDir}/${JOINING} ${this.#dataDir}/${KEYS}`;
  }

  /**
   * Prepares the empty data directory to create a cluster. The recovery key goes through stdout to
   * the caller, and is never written on the machine.
   */
  async init(): Promise<{ cluster: string; recoveryKey: string; adminToken: string }> {
    const script = `${this.#formatReset()}
${this.#formatToken(PLACEHOLDER_TOKEN)}
rm -f ${RESTORING}; touch ${CREATING}
${this.#asUser}${CURRENT}/quorate init --data-dir ${this.#dataDir} --json`;
    return JSON.parse(await this.#change('prepare a new cluster', script));
  }

  /**
   * Stores the record of a restore on the machine. Null removes the record, which ends the restore.
   */
  async noteRestoring(record: RestoreRecord | null): Promise<void> {
    const script =
      record === null
        ? `rm -f ${RESTORING}`
        : `put ${RESTORING} 600 root ${quote(JSON.stringify(record))}`;
    await this.#change('record the progress of the restore', script);
  }

  /**
   * Restores a backup file into the empty data directory, and resolves with what the restore
   * printed. The directory counts as empty until the restore is complete. The recovery key goes
   * through a pipe, and is never written on the machine. Only a drill works without that key.
   */
  async restore(
    backup: Readable,
    isDrill: boolean,
    recoveryKey: string | null,
    nextPublicKey: string | null,
  ): Promise<{ readonly cluster: string; readonly atMostOnce?: AtMostOnceCounts }> {
    const folder = `${DATA_ROOT}/restore`;
    const mode = isDrill ? '--with-secrets' : '--take-over';
    // Without --take-over, `quorate restore` makes an independent copy, which is called a drill.
    const flags = recoveryKey === null ? '' : `${mode} --recovery-key-file /dev/stdin`;
    const keyFlag = nextPublicKey === null ? '' : `--next-public-key ${nextPublicKey}`;
    // A manager's user cannot open a pipe that belongs to root, so `cat` makes a pipe of that user.
    const command = `cat | ${CURRENT}/quorate restore $part/backup --data-dir ${this.#dataDir} --name ${this.machine.name} ${flags} ${keyFlag} --json`;

    // Like an upload, the script does not hold its lock while it waits for its input.
    const script = `rm -rf ${folder}.*; part=$(mktemp -d ${folder}.XXXXXX)
trap 'rm -rf $part' EXIT; flock -u 8
cat >$part/backup; chown -R ${this.#user} $part; fence
${this.#formatReset()}
${this.#formatToken(PLACEHOLDER_TOKEN)}
rm -f ${CREATING}
printf %s ${quote(recoveryKey ?? '')} | ${this.#asUser}sh -c "${command}"`;
    return JSON.parse(await this.#change('restore the backup', script, backup));
  }

  /** Prepares the empty data directory to join the cluster whose manager is at `url`. */
  async join(url: string, token: string): Promise<void> {
    const cluster = parseToken(token)?.cluster ?? null;
    // A manager that has begun to join this cluster must repeat its request with the same key.
    const hasBegunJoin = `grep -qs '"joinTarget":{' ${this.#dataDir}/${JOINING}`;
    const isSameCluster = `grep -qs '"cluster":"${cluster}"' ${SYSTEM_RECORD}`;
    const prepareManager = `if ! { ${hasBegunJoin} && ${isSameCluster}; }; then
  ${this.#formatReset()}
  ${this.#asUser}${CURRENT}/quorate join ${quote(url)} --data-dir ${this.#dataDir} --token-file ${JOIN_TOKEN}
fi`;

    // A worker that was refused its name has stored another name, and has nothing else to lose.
    const forgetName = `rm -f ${this.#dataDir}/workers/*/*/worker.json`;
    const script = `${this.#formatToken(token)}
rm -f ${RESTORING}
${runsManager(this.machine) ? prepareManager : forgetName}
${this.#formatRecord(cluster)}`;
    await this.#change('prepare to join the cluster', script);
  }

  async writeToken(token: string): Promise<void> {
    await this.#change('store its join token', this.#formatToken(token));
  }

  #formatToken(token: string): string {
    return `put ${JOIN_TOKEN} 600 ${this.#user} ${quote(`${token}\n`)}`;
  }

  async enable(): Promise<void> {
    await this.#change('enable its unit', `systemctl enable --quiet ${this.#unit}`);
  }

  /** Begins a restart, or a start. Unlike a stop, a restart leaves containers running. */
  async restart(): Promise<void> {
    const script = `systemctl enable --quiet ${this.#unit}; systemctl restart --no-block ${this.#unit}`;
    await this.#change('restart its unit', script);
  }

  async saveRollback(rollback: Rollback): Promise<void> {
    const script = `put ${ROLLBACK} 600 root ${quote(JSON.stringify(rollback))}`;
    await this.#change('record its previous settings', script);
  }

  /**
   * Ends a change by removing its rollback record. If a `previous` release is given, this also
   * removes every release except that one and the current one, and each Node.js that neither uses.
   */
  async confirm(previous: string | null): Promise<void> {
    // A worker keeps its join token, because the token identifies the CA. The token soon expires.
    const token = runsManager(this.machine) ? JOIN_TOKEN : '';
    const removeUnused = `for release in ${RELEASES}/*; do
  [ $release = "$(readlink ${CURRENT})" -o $release = ${RELEASES}/${previous} ] || discard $release
done
used=$(readlink ${RELEASES}/*/node)
for runtime in ${RUNTIMES}/*; do [[ $used = *$runtime/node* ]] || discard $runtime; done`;
    // `discard` renames a directory before it deletes it, so that an interruption cannot leave half
    // a release under its real name.
    const script = `discard() { rm -rf ${ROOT}/upload; mv -T $1 ${ROOT}/upload; rm -rf ${ROOT}/upload; }
rm -f ${ROLLBACK} ${token}
${previous === null ? '' : removeUnused}`;
    await this.#change('clean up', script);
  }

  async finishCreation(): Promise<void> {
    await this.#change('finish the creation', `rm -f ${CREATING}`);
  }

  /**
   * Runs a script that changes the machine. The script itself checks that this run holds the lock,
   * because this process may have been frozen for a while, and lost the lock without noticing.
   */
  #change(what: string, script: string, input?: Readable): Promise<string> {
    this.assertMayChange();
    const fence = `fence() { flock 8; [ "$(cat ${HOLDER} 2>/dev/null)" = ${quote(this.holder)} ] || exit ${FENCED}; }
exec 8>${BUSY}; fence`;
    return this.#run(what, `${fence}\n${PUT}\n${script}`, input);
  }

  /** Resolves with the script's stdout. `what` completes the error message "NAME could not ...". */
  async #run(what: string, script: string, input?: Readable): Promise<string> {
    const { name } = this.machine;
    const result = await runScript(this.shell, script, input);
    if (result.code === 0) return result.stdout;

    if (result.code === FENCED)
      throw new InstallError(
        'clusterLocked',
        `This run has lost its lock on ${name}, so it has stopped. Run the command again to continue.`,
      );
    if (result.code === SSH_FAILED) throw new ConnectionLost(name, summarize(result));

    const output = result.stderr || summarize(result);
    throw new InstallError('machineFailed', `${name} could not ${what}`, output);
  }
}
