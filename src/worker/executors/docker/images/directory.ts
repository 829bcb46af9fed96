/** Finds the directory whose disk fills up with images. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { EngineInfo } from '../api-types.ts';

const CTR_TIMEOUT_MS = 5000;
/** The defaults of a containerd that runs as a service of its own. */
const SYSTEM_CONTAINERD = {
  address: '/run/containerd/containerd.sock',
  root: '/var/lib/containerd',
};

/**
 * With the containerd image store, the images are in containerd's directory, which Docker's API does
 * not name. So containerd is asked. If the worker may not do that, the default directory is assumed.
 */
export async function findImageDirectory(info: EngineInfo): Promise<string> {
  const { DockerRootDir, Driver, DriverStatus, Containerd } = info;
  const usesContainerdStore = DriverStatus?.flat().includes('io.containerd.snapshotter.v1');
  if (!usesContainerdStore) return DockerRootDir;

  const address = Containerd?.Address ?? SYSTEM_CONTAINERD.address;
  const args = ['--address', address, 'plugins', 'list', '--detailed', `id==${Driver}`];
  const { stdout } = await promisify(execFile)('ctr', args, { timeout: CTR_TIMEOUT_MS }).catch(
    () => ({ stdout: '' }),
  );

  // A containerd that Docker has started itself keeps its data below Docker's directory.
  const assumed = address === SYSTEM_CONTAINERD.address ? SYSTEM_CONTAINERD.root : DockerRootDir;
  return /^\s*root\s+(\/.*?)\s*$/m.exec(stdout)?.[1] ?? assumed;
}
