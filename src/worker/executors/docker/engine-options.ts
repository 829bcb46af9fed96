/**
 * Translates model/options/engine.ts into the `HostConfig` of Docker's API, which Podman has too.
 */

import { splitEntry } from '../../../model/options/engine.ts';
import { CONTAINER_OPTIONS, type ContainerRun } from '../../../model/task.ts';
import { type LateMounts, toLateTarget } from './mounts/late-mounts.ts';

/**
 * `late` has the volumes that are mounted through a longer path, so that they come after the
 * image's own VOLUMEs. A tmpfs within such a volume must use that path too.
 */
export function toHostConfig(run: ContainerRun, late: LateMounts | null): object {
  const { extraHosts, tmpfs, devicePaths, sysctls, groupAdd, privileged } = run;
  const toTmpfs = (entry: string): [string, string] => {
    const [target, flags] = splitEntry(entry);
    const all = new Set([...flags.split(',').filter(Boolean), 'nosuid', 'nodev']);
    return [toLateTarget(late, target), [...all].join()];
  };

  return {
    ...(extraHosts && { ExtraHosts: extraHosts }),
    ...(tmpfs && { Tmpfs: Object.fromEntries(tmpfs.map(toTmpfs)) }),
    ...(devicePaths && { Devices: devicePaths.map(toDevice) }),
    ...(sysctls && { Sysctls: sysctls }),
    ...(groupAdd && { GroupAdd: groupAdd }),
    ...(privileged ? { Privileged: true } : { SecurityOpt: ['no-new-privileges'] }),
    ...toCapabilities(run),
  };
}

/** Parses `SOURCE[:TARGET][:PERMISSIONS]`, such as `/dev/sda:/dev/xvda:r`. */
function toDevice(entry: string): object {
  const [source, ...rest] = entry.split(':');
  return {
    PathOnHost: source,
    PathInContainer: rest.find((part) => part.startsWith('/')) ?? source,
    CgroupPermissions: rest.find((part) => !part.startsWith('/')) ?? 'rwm',
  };
}

function toCapabilities(run: ContainerRun): object {
  const { capAdd = [], capDrop = [], privileged, init = CONTAINER_OPTIONS.init } = run;
  const added = new Set(capAdd);
  const dropped = new Set(capDrop);

  // With MKNOD, a container could create a device file in a volume. The engine would keep the
  // container from opening that file, but the programs of the node could still open it.
  const asksForMknod = privileged || added.has('MKNOD') || added.has('ALL');
  if (!asksForMknod) dropped.add('MKNOD');

  // The init needs KILL to pass the stop signal to a program that has changed its user, as the
  // images of databases do. That adds no right: with SETUID, a process can signal as any user.
  if (init && dropped.has('ALL') && added.has('SETUID')) added.add('KILL');
  return { ...(added.size > 0 && { CapAdd: [...added] }), CapDrop: [...dropped] };
}
