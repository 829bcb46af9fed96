/** Imitates a disk whose syncs take longer, such as one on a network. Needs Linux and `cc`. */
import { execFileSync } from 'node:child_process';
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import { remove, temporary } from '../../test/support/processes.ts';

/** Adds `ms` to each sync of the processes that this one starts from now on. */
export function delaySyncs(ms: number): void {
  const folder = temporary('sync-delay');
  // PostgreSQL runs as another user.
  chmodSync(folder, 0o755);
  process.once('exit', () => remove(folder));
  const library = join(folder, 'sync-delay.so');
  const input = [
    '#include <sys/syscall.h>',
    '#include <unistd.h>',
    ...['fsync', 'fdatasync'].map(
      (call) => `int ${call}(int fd) { usleep(${1000 * ms}); return syscall(SYS_${call}, fd); }`,
    ),
  ].join('\n');
  execFileSync('cc', ['-shared', '-fPIC', '-o', library, '-x', 'c', '-'], { input });
  process.env['LD_PRELOAD'] = library;
}
