/**
 * Runs the user's prepare script, which may end by rebooting its machine.
 *
 * Suppose that the script installs a new kernel, and ends with `reboot`. That command returns at
 * once, and the connection may be lost before or after the script's exit code has arrived. So the
 * machine itself records in `PREPARE_REBOOT` that the script has ended in a reboot. The run then
 * connects again until `PREPARE_BOOT` is gone, because /run is empty after a boot. If the run is
 * interrupted in the meantime, the next run finds the record, and does not repeat the script.
 */
import { formatDuration } from '../../model/text/durations.ts';
import { sleep, systemClock } from '../../shared/clock.ts';
import { ConnectionLost, InstallError } from '../errors.ts';
import { ROOT } from '../layout.ts';
import type { MachineFacts } from '../plan/facts.ts';
import { report } from './health.ts';
import type { Host } from './host.ts';

/** `ufw limit` locks out an address that opens six connections within 30 seconds. */
const RECONNECT_MS = 8000;

/**
 * Runs the script, unless it has ended in a reboot in an earlier run. Resolves with true if the
 * machine may be rebooting, so that the run must wait.
 */
export async function runPrepare(
  host: Host,
  { rebootedFor }: MachineFacts,
  path: string,
  checksum: string,
): Promise<boolean> {
  if (rebootedFor === checksum) return (await host.readRebootState()) === 'rebooting';

  report(host.machine, 'running the prepare script');
  try {
    const isRebooting = await host.prepare(path, checksum);
    if (isRebooting) report(host.machine, 'the prepare script is rebooting the machine');
    return isRebooting;
  } catch (error) {
    if (!(error instanceof ConnectionLost)) throw error;
    report(host.machine, 'the connection was lost, so the prepare script may have begun a reboot');
    return true;
  }
}

/**
 * Connects again until the machine has booted. The machine's lock is lost, and must be taken anew.
 */
export async function awaitReboot(host: Host, timeoutMs: number): Promise<void> {
  const { name } = host.machine;
  const fail = (message: string) => new InstallError('machineFailed', message);
  const deadlineAt = systemClock.nowMs() + timeoutMs;

  for (;;) {
    await sleep(systemClock, RECONNECT_MS);
    const failure = await host.shell.reconnect();
    // A machine that is shutting down can accept a connection, and drop it a moment later.
    const state = failure === null ? await host.readRebootState().catch(() => null) : null;
    if (state === 'rebooted') return report(host.machine, 'the machine has rebooted');

    if (state === 'up')
      throw fail(
        `The connection to ${name} was lost during the prepare script, but the machine has not rebooted. Read ${ROOT}/prepare.log there. The next run will repeat the script.`,
      );
    if (state === 'cut')
      throw fail(
        `${name} has rebooted before the prepare script had ended, so the next run will repeat the script. If the script reboots the machine, make a plain reboot its last command, without --force.`,
      );

    if (systemClock.nowMs() > deadlineAt)
      throw fail(
        `${name} has not come back from a reboot within ${formatDuration(timeoutMs)} of its prepare script (${failure ?? 'the machine has not shut down yet'}). Check the machine, and run the command again when it has booted. A script that has ended in a reboot will not be repeated.`,
      );
  }
}
