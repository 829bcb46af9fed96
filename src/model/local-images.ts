/**
 * An image that no registry has served has no digest, and each node may have built its own. So a
 * version keeps to the first that each node has used. Workers send and receive `local:` and the
 * engine's id of the image in place of a digest.
 */
import type { NodeId } from './ids.js';
import type { ServiceVersion } from './service.js';

export const LOCAL_IMAGE_PREFIX = 'local:';
export const IMAGE_PIN_PATTERN = '^(local:)?sha256:[0-9a-f]{64}$';
/** This bounds the record of a service. The entry that was added first makes room. */
const MAX_LOCAL_IMAGES = 100;

export const toDigest = (pin: string | null): string | null =>
  pin?.startsWith(LOCAL_IMAGE_PREFIX) ? null : pin;

export const findLocalImage = (version: ServiceVersion, nodeId: NodeId | null): string | null =>
  version.localImages?.find((each) => each.nodeId === nodeId)?.pin ?? null;

/** Records the image that a node has reported. Returns `version` itself if it is pinned there. */
export function withImage(
  version: ServiceVersion,
  nodeId: NodeId,
  pin: string | null,
): ServiceVersion {
  if (pin === null || version.imageDigest !== null) return version;
  if (toDigest(pin) !== null) return { ...version, imageDigest: pin };
  if (findLocalImage(version, nodeId) !== null) return version;
  const localImages = [...(version.localImages ?? []), { nodeId, pin }].slice(-MAX_LOCAL_IMAGES);
  return { ...version, localImages };
}
