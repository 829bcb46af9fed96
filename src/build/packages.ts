/**
 * The list of other people's code that users get. The notices, the SBOM and the audit follow from
 * it.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageName, packageRoot, packageVersion } from '../shared/package.ts';

export const SBOM_FILE = 'dist/lib/sbom.cdx.json';

const { dependencies, peerDependencies } = JSON.parse(
  readFileSync(join(packageRoot(), 'package.json'), 'utf8'),
);
/** The packages that npm installs beside ours. All others that we use are bundled. */
export const INSTALLED: readonly string[] = Object.keys({ ...dependencies, ...peerDependencies });

/** Packages whose published files already contain another package, which a bundler cannot see. */
const CONTAINED: Record<string, string> = {
  'node_modules/@dagrejs/dagre': 'node_modules/@dagrejs/graphlib',
};

interface LockedPackage {
  readonly version: string;
  readonly license?: string;
  readonly dev?: boolean;
}

export interface ShippedPackage extends LockedPackage {
  /** Its key in package-lock.json. */
  readonly path: string;
  readonly name: string;
  /** If false, npm installs the package, perhaps in a later version than the locked version. */
  readonly isBundled: boolean;
}

const read = (...path: string[]): string => readFileSync(join(packageRoot(), ...path), 'utf8');

/**
 * Returns `node_modules/ws` for `node_modules/ws/lib/sender.js`, and undefined for our own files.
 */
const findPackagePath = (file: string): string | undefined =>
  /(?:node_modules\/(?:@[^/]+\/)?[^/]+\/)+/.exec(file)?.[0].slice(0, -1);

/** The key of Quorate itself in package-lock.json. */
const OWN_PATH = '';

/** `bundledFiles` are the inputs of all bundles. */
export function listShippedPackages(bundledFiles: readonly string[]): ShippedPackage[] {
  const bundled = new Set<string>();
  for (const file of bundledFiles) {
    const path = findPackagePath(file);
    if (path === undefined) continue;
    bundled.add(path);
    const contained = CONTAINED[path];
    if (contained !== undefined) bundled.add(contained);
  }

  const locked: Record<string, LockedPackage> = JSON.parse(read('package-lock.json')).packages;
  for (const path of bundled) {
    if (!(path in locked)) throw new Error(`${path} is bundled, but not locked: run npm ci`);
  }

  return Object.entries(locked)
    .filter(([path]) => path !== OWN_PATH)
    .filter(([path, { dev }]) => dev !== true || bundled.has(path))
    .map(([path, entry]) => ({
      ...entry,
      path,
      name: path.replace(/.*node_modules\//, ''),
      isBundled: bundled.has(path),
    }));
}

/** The licenses and notices of the bundled packages. Installed packages bring their own. */
export const formatNotices = (packages: readonly ShippedPackage[]): string =>
  packages
    .filter(({ isBundled }) => isBundled)
    .map(({ path, name, version, license }) => {
      const texts = readdirSync(join(packageRoot(), path))
        .filter((file) => /^(licen[sc]e|notice|copyright)/i.test(file))
        .map((file) => read(path, file));
      return `# ${name} ${version} (${license})\n\n${texts.join('\n')}`;
    })
    .join('\n');

/** A software bill of materials in CycloneDX 1.5. The `bom-ref` of a package is its `path`. */
export const toSbom = (packages: readonly ShippedPackage[]) => ({
  bomFormat: 'CycloneDX',
  specVersion: '1.5',
  version: 1,
  metadata: { component: { type: 'library', name: packageName(), version: packageVersion() } },
  components: packages.map(({ path, name, version, license, isBundled }) => ({
    'bom-ref': path,
    type: 'library',
    name,
    version,
    purl: `pkg:npm/${name.replace('@', '%40')}@${version}`,
    licenses: license === undefined ? [] : [{ expression: license }],
    properties: [{ name: 'cdx:npm:package:bundled', value: String(isBundled) }],
  })),
});

/** The components of the SBOM of the last build. */
export const readComponents = (): ReturnType<typeof toSbom>['components'] =>
  JSON.parse(read(SBOM_FILE)).components;
