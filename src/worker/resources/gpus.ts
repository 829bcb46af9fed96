import { spawn } from 'node:child_process';
import type { Clock } from '../../clock.js';
import type { Logger } from '../../logger.js';

/** A driver without persistence mode may need seconds. A hung one makes nvidia-smi unkillable. */
const TIMEOUT_MS = 20_000;

/**
 * Returns the UUIDs of the GPUs that nvidia-smi lists, because CUDA may number them in another
 * order. A GPU that is divided into instances (MIG) is replaced by its instances. Returns none
 * without nvidia-smi, or if it does not respond.
 */
export function findGpus(clock: Clock, logger: Logger): Promise<readonly string[]> {
  return new Promise((resolve) => {
    const child = spawn('nvidia-smi', ['-L'], { stdio: ['ignore', 'pipe', 'ignore'] });
    let finished = false;
    const end = (gpus: readonly string[], error: string | null = null): void => {
      if (finished) return;
      finished = true;
      timer.cancel();
      if (error !== null)
        logger.log(
          'warn',
          'nvidia-smi could not list the GPUs: this worker offers none. Name them with --device gpu=0,1',
          { reason: error },
        );
      resolve(gpus);
    };
    const timer = clock.after(TIMEOUT_MS, () => {
      child.kill('SIGKILL');
      child.unref();
      child.stdout.destroy();
      end([], `no response within ${TIMEOUT_MS / 1000} s`);
    });
    let text = '';
    child.stdout?.setEncoding('utf8').on('data', (chunk: string) => {
      text += chunk;
    });
    // 'close' follows. EACCES: this user may not read a directory in PATH, and the other
    // directories have no nvidia-smi.
    child.on('error', (error: NodeJS.ErrnoException) =>
      end([], error.code === 'ENOENT' || error.code === 'EACCES' ? null : error.message),
    );
    child.on('close', (code, signal) =>
      code === 0
        ? end(parseGpuList(text))
        : end([], `it ended with ${signal ?? `exit code ${code}`}`),
    );
  });
}

/** Parses lines like `GPU 0: A100 (UUID: GPU-...)` and, below, `MIG 1g.5gb ... (UUID: MIG-...)`. */
export function parseGpuList(text: string): string[] {
  const found: string[] = [];
  let whole: string | null = null;
  for (const [, id, kind] of text.matchAll(/\(UUID: ((GPU|MIG)-[^)\s]+)\)/g)) {
    if (kind === 'MIG' && whole !== null) found.pop();
    whole = kind === 'GPU' ? (id as string) : null;
    found.push(id as string);
  }
  return found;
}
