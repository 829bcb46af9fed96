/**
 * The scripts that run the user's prepare script and notice a reboot. prepare.ts has the model.
 *
 * Two files tell what has happened. `PREPARE_BOOT` is written before the script runs, with any
 * reboot that was scheduled by then, and vanishes at the next boot. `PREPARE_REBOOT` is written if
 * the script ends in a reboot, and survives that reboot.
 */
import { PREPARE_BOOT, PREPARE_REBOOT, ROOT } from '../layout.ts';

/** systemd-logind announces a reboot here, for example after `shutdown -r +1`. */
const SCHEDULED = '/run/systemd/shutdown/scheduled';

/**
 * Defines `is_rebooting`, which looks for three signs, one on each line:
 *
 * 1. systemd is in none of its normal states, so the shutdown has begun.
 * 2. A reboot is scheduled that was not scheduled before the script began.
 * 3. systemd-logind knows of a reboot that a program such as unattended-upgrades is delaying.
 */
const IS_REBOOTING = `is_rebooting() {
  [[ $(systemctl is-system-running 2>&1) =~ ^(initializing|starting|running|degraded|maintenance)$ ]] || return 0
  [[ -e ${SCHEDULED} && $(cat ${SCHEDULED}) != "$(cat ${PREPARE_BOOT})" ]] && return 0
  [[ $(busctl --auto-start=no get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager PreparingForShutdown 2>&1) = 'b true' ]]
}`;

/**
 * Stores the script from stdin and runs it. Prints `rebooting` if the script has begun a reboot.
 * host.ts provides the function `put`, which writes a file, and the lock on descriptor 8.
 */
export const formatPrepareScript = (checksum: string): string => `${IS_REBOOTING}
mkdir -p ${ROOT}; cat >${ROOT}/prepare; chmod 700 ${ROOT}/prepare
[ "$(sha256sum <${ROOT}/prepare)" = '${checksum}  -' ] || { echo 'The script arrived incomplete.' >&2; exit 1; }
rm -f ${PREPARE_REBOOT}; cat ${SCHEDULED} >${PREPARE_BOOT} 2>/dev/null || true
# This shell must survive the signals of a shutdown, which may end the script with 129 or 143.
trap : HUP TERM PIPE; code=0
# The log lets the script finish if the connection is lost. A daemon must not inherit the lock.
${ROOT}/prepare </dev/null >${ROOT}/prepare.log 2>&1 8>&- || code=$?
# From here on, the programs that this shell starts must survive those signals as well.
trap '' HUP TERM
if [[ $code =~ ^(0|129|143)$ ]] && is_rebooting; then
  put ${PREPARE_REBOOT} 644 root ${checksum}; echo rebooting
elif [ $code != 0 ]; then
  tail -n 20 ${ROOT}/prepare.log >&2; exit 1
fi`;

/**
 * - rebooting: the reboot is still to come, or is under way.
 * - rebooted: the script has ended in a reboot, and the machine has booted since.
 * - cut: the machine has booted, but the script had not ended.
 * - up: there is no sign of a reboot.
 */
export type RebootState = 'rebooting' | 'rebooted' | 'cut' | 'up';

export const REBOOT_STATE_SCRIPT = `${IS_REBOOTING}
if [ -e ${PREPARE_BOOT} ]; then
  if [ -e ${PREPARE_REBOOT} ] || is_rebooting; then echo rebooting; else echo up; fi
elif [ -e ${PREPARE_REBOOT} ]; then echo rebooted; else echo cut; fi`;
