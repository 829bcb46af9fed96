/**
 * Writes a wheel of pure Python, without Python: a ZIP file with the metadata of PEP 427.
 * The same files always give the same bytes, so a lock file can pin its hash.
 */
import { createHash } from 'node:crypto';
import { createZipArchiveSync, ZipEntry } from 'node:zlib';
import { flattenPackageName } from '../shared/package-name.ts';

/** Texts by their paths. */
type Files = Readonly<Record<string, string>>;

const TAG = 'py3-none-any';

/** The fields of the table `project` in pyproject.toml, which pip also reads to install the folder. */
interface PythonProject {
  readonly name: string;
  readonly description: string;
  readonly requiresPython: string;
  readonly classifiers: readonly string[];
}

/** The wheel is named after the npm package, but Python imports `quorate` under any name. */
export function readPythonProject(pyproject: string, npmName: string): PythonProject {
  // On one line, a string or a list of strings is written in TOML as it is in JSON.
  const read = (key: string) => {
    const value = new RegExp(`^${key} = (".*"|\\[.*\\])$`, 'm').exec(pyproject)?.[1];
    if (value === undefined) throw new Error(`python/pyproject.toml must have ${key} on one line`);
    return JSON.parse(value);
  };

  const name = flattenPackageName(npmName);
  if (read('name') !== name)
    throw new Error(`python/pyproject.toml must have the name of package.json, ${name}`);

  return {
    name,
    description: read('description'),
    requiresPython: read('requires-python'),
    classifiers: read('classifiers'),
  };
}

export function createWheel(
  { name, description, requiresPython, classifiers }: PythonProject,
  version: string,
  sources: Files,
  license: string,
): { readonly name: string; readonly bytes: Buffer } {
  if (!sources['quorate/__init__.py']?.includes(`__version__ = "${version}"`))
    throw new Error(`python/quorate/__init__.py must have the version of package.json, ${version}`);

  // In the names of files, hyphens separate the fields.
  const stem = `${name.replace(/[-_.]+/g, '_')}-${version}`;
  const info = `${stem}.dist-info`;
  const files = {
    ...sources,
    [`${info}/LICENSE`]: license,
    [`${info}/METADATA`]: formatHeaders({
      'Metadata-Version': '2.1',
      Name: name,
      Version: version,
      Summary: description,
      Classifier: classifiers,
      'Requires-Python': requiresPython,
    }),
    [`${info}/WHEEL`]: formatHeaders({
      'Wheel-Version': '1.0',
      Generator: 'quorate',
      'Root-Is-Purelib': 'true',
      Tag: TAG,
    }),
  };

  const record = Object.entries(files).map(
    ([path, text]) =>
      `${path},sha256=${createHash('sha256').update(text).digest('base64url')},${Buffer.byteLength(text)}\n`,
  );
  return {
    name: `${stem}-${TAG}.whl`,
    bytes: zip({ ...files, [`${info}/RECORD`]: `${record.join('')}${info}/RECORD,,\n` }),
  };
}

const formatHeaders = (headers: Record<string, string | readonly string[]>): string =>
  Object.entries(headers)
    .flatMap(([name, values]) => [values].flat().map((value) => `${name}: ${value}\n`))
    .join('');

/**
 * Writes a ZIP file without compression, because compressed output differs between zlib releases.
 */
function zip(files: Files): Buffer {
  // ZIP stores a local time, so this date gives the same bytes in every time zone.
  const options = { method: 'store', modified: new Date(1980, 0, 1) } as const;
  const entries = Object.entries(files).map(([path, text]) =>
    ZipEntry.createSync(path, Buffer.from(text), options),
  );
  return Buffer.concat([...createZipArchiveSync(entries)]);
}
