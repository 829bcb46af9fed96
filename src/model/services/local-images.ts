/**
 * An image that did not come from a registry has no digest, and each node may have built a
 * different image under the same name. So on each node, a version of a service is pinned to the
 * first image that the version has used there. In place of a digest, workers send and receive
 * `local:` followed by the engine's id of the image.
 */
import type { NodeId } from '../ids.ts';
import type { ServiceVersion } from '../service.ts';

export const LOCAL_IMAGE_PREFIX = 'local:';
export const IMAGE_PIN_PATTERN = '^(local:)?sha256:[0-9a-f]{64}$';
/** Limits the size of a service's record. Beyond this limit, the oldest entry is dropped. */
const MAX_LOCAL_IMAGES = 100;

/** A *pin* is either a registry's digest or `local:` and an id. Returns null for the latter. */
export const toDigest = (pin: string | null): string | null =>
  pin?.startsWith(LOCAL_IMAGE_PREFIX) ? null : pin;

export const findLocalImage = (version: ServiceVersion, nodeId: NodeId | null): string | null =>
  version.localImages?.find((image) => image.nodeId === nodeId)?.pin ?? null;

/**
 * Pins the version to the image that a node has reported. Returns `version` unchanged if the
 * version already has a pinned image for that node.
 */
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
