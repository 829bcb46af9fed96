import { openSync, readdirSync, readFileSync } from 'node:fs';

/** The flag O_CLOEXEC of open(2) on Linux. Node.js has no constant for it. */
const CLOSE_ON_EXEC = 0o2000000;

type Stdio = 'ignore' | 'pipe' | number;

/** Stays open as long as the process. */
let nullDevice: number | undefined;

/**
 * Extends the option `stdio` of `spawn`, so that the child has /dev/null in place of every other
 * descriptor that it would inherit, such as that of `--token-file /dev/fd/63`. Node.js cannot close
 * such descriptors in the child, but it can replace them, and does so before it switches users.
 * `masked` lists the numbers of the replaced descriptors.
 */
export function maskDescriptors(wanted: readonly Stdio[]): {
  readonly stdio: Stdio[];
  readonly masked: readonly number[];
} {
  const stdio = [...wanted];
  const masked = listInheritable().filter((descriptor) => descriptor >= wanted.length);
  for (const descriptor of masked) {
    while (stdio.length < descriptor) stdio.push('ignore');
    nullDevice ??= openSync('/dev/null', 'r');
    stdio[descriptor] = nullDevice;
  }
  return { stdio, masked };
}

/** Empty without /proc. On macOS, Node.js passes on no other descriptors anyway. */
function listInheritable(): number[] {
  const names = unlessMissing(() => readdirSync('/proc/self/fdinfo')) ?? [];
  return names.map(Number).filter((descriptor) => {
    const info = unlessMissing(() => readFileSync(`/proc/self/fdinfo/${descriptor}`, 'latin1'));
    const flags = /^flags:\s*(\d+)/m.exec(info ?? '')?.[1];
    return flags !== undefined && (Number.parseInt(flags, 8) & CLOSE_ON_EXEC) === 0;
  });
}

function unlessMissing<Value>(read: () => Value): Value | null {
  try {
    return read();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw error;
  }
}
