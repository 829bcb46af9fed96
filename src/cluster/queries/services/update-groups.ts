/*
 * Services with the same `updateGroup` are updated one at a time (docs/guides/networks.md).
 *
 * A new version is *held* while it waits for its rollout to begin. `hold.previous` is the version
 * that keeps running in the meantime, and is null if the held version is the service's first.
 */
import { getVersion, type Service } from '../../../model/service.ts';
import type { ClusterState } from '../../state/state.ts';
import { isFullyAvailable } from './services.ts';

/**
 * The other services in this service's update group. The desired version decides the group, even
 * while that version is held. PERF: O(services) for a member of a group.
 */
export function listOtherMembers({ services }: ClusterState, id: string): Service[] {
  const { application, updateGroup } = services.byId.get(id) ?? {};
  if (!updateGroup) return [];
  return [...services.byId.values()].filter(
    (service) =>
      service.updateGroup === updateGroup &&
      service.application === application &&
      service.id !== id,
  );
}

/**
 * A member of the group that must become available before a healthy instance of this service is
 * replaced, if any. A service whose first version is still held does not count, because it may be
 * waiting for this very update.
 */
export const findAwaitedMember = (state: ClusterState, id: string, nowMs: number) =>
  listOtherMembers(state, id).find(
    (member) =>
      getVersion(member).hold?.previous !== null && !isFullyAvailable(state, member, nowMs),
  );
