/** Image names, by the grammar in reference.go of https://github.com/distribution/reference. */

const DNS_LABEL = '[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?';
const IPV6_ADDRESS = '\\[[A-Fa-f0-9:]+\\]';
const HOST = `(?:${DNS_LABEL}(?:\\.${DNS_LABEL})*|${IPV6_ADDRESS})(?::[0-9]+)?`;
/** One part of the path, such as `team` or `my-app`. */
const PART = '[a-z0-9]+(?:(?:\\.|__?|-+)[a-z0-9]+)*';
const NAME = new RegExp(`^(?:${HOST}/)?${PART}(?:/${PART})*$`);
const TAG = /^\w[\w.-]{0,127}$/;
/** An algorithm and a hash in hex, such as `sha256:9f86...`. */
const DIGEST = /^[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}$/;
export const MAX_IMAGE_CHARS = 512;
const MAX_NAME_CHARS = 255;

/** The parts of `REPOSITORY[:TAG][@DIGEST]`. It validates nothing. */
export function splitImageName(image: string): {
  readonly repository: string;
  readonly tag: string | null;
  readonly digest: string | null;
} {
  const at = image.indexOf('@');
  const named = at < 0 ? image : image.slice(0, at);
  // A colon before the last slash belongs to the registry's port.
  const colon = named.indexOf(':', named.lastIndexOf('/') + 1);
  return {
    repository: colon < 0 ? named : named.slice(0, colon),
    tag: colon < 0 ? null : named.slice(colon + 1),
    digest: at < 0 ? null : image.slice(at + 1),
  };
}

/** The host from which an image is pulled, such as `ghcr.io`, or `docker.io` if it names none. */
export function getRegistry(image: string): string {
  const [first = ''] = image.split('/');
  // As in Docker, the first part is a host if it has a dot, a port or a capital, or is localhost.
  const hasHost = image.includes('/') && /[.:A-Z]|^localhost$/.test(first);
  return hasHost && first !== 'index.docker.io' ? first : 'docker.io';
}

/** Returns a validation error, or null for a name such as `alpine` or `ghcr.io/team/app:1.2`. */
export function validateImageName(image: string): string | null {
  const shown = JSON.stringify(image.slice(0, 200));
  if (/^\w+:\/\//.test(image))
    return `${shown} is not a valid image name: leave out ${image.slice(0, image.indexOf('//') + 2)}`;

  const { repository: name, tag, digest } = splitImageName(image);
  if (digest !== null && !DIGEST.test(digest))
    return `${shown} is not a valid image name: expected a digest after @, like sha256:...`;
  if (tag !== null && !TAG.test(tag))
    return `${shown} is not a valid image name: its tag is up to 128 letters, digits, _ . and -`;

  if (name.length <= MAX_NAME_CHARS && NAME.test(name)) return null;
  if (name !== name.toLowerCase() && NAME.test(name.toLowerCase()))
    return `${shown} is not a valid image name: it must be lowercase`;
  return `${shown} is not a valid image name: expected one like alpine:3.20 or registry.example/team/app`;
}

/** The maximum number of image names that a worker can ask about in one report. */
export const MAX_REPORTED_IMAGES = 1000;

/** Removes `docker.io/` and `library/`, which Docker omits from names but Podman does not. */
export const omitDefaultRegistry = (name: string): string =>
  name.replace(/^((index\.)?docker\.io\/)?(library\/)?/, '');

/** The canonical form of an image name: `REPOSITORY@DIGEST`, or otherwise `REPOSITORY:TAG`. */
export function normalizeImageName(image: string): string {
  const { repository, tag, digest } = splitImageName(omitDefaultRegistry(image));
  return digest === null ? `${repository}:${tag ?? 'latest'}` : `${repository}@${digest}`;
}
