/**
 * Shell commands that run into the limits of a task. Both are bounded, in case a limit does not
 * work.
 */

/** Allocates memory, and holds it for `seconds`. */
export const allocate = (mebibytes: number, seconds = 0): string =>
  `perl -e 'open Z, "/dev/zero"; sysread Z, $m[$_], 1 << 20 for 1 .. ${mebibytes}; sleep ${seconds}'`;

/** Starts up to `max` processes, and prints how many it got. */
export const forkUntilRejected = (max: number): string =>
  `perl -e 'for (1 .. ${max}) { $pid = fork // last; $pid or sleep 500, exit; push @pids, $pid } kill 9, @pids; print scalar @pids'`;
