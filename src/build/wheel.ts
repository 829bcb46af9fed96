/**
 * Writes a wheel of pure Python, without Python: a ZIP file (PKWARE's APPNOTE.TXT, 4.3) with the
 * metadata of PEP 427. The same files always give the same bytes, so a lock file can pin its hash.
 */
import { createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { flattenPackageName } from '../shared/package-name.ts';

/** Texts by their paths. */
type Files = Readonly<Record<string, string>>;

const TAG = 'py3-none-any';
const ZIP_VERSION = 20;
const MADE_ON_UNIX = 3 << 8;
const JANUARY_1_1980 = 0x21;
const FILE_MODE = 0o100644;
const FILE_HEADER_SIGNATURE = 0x04034b50;
const DIRECTORY_HEADER_SIGNATURE = 0x02014b50;
const END_SIGNATURE = 0x06054b50;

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

function littleEndian(size: number, values: readonly number[]): Buffer {
  const bytes = Buffer.alloc(size * values.length);
  for (const [index, value] of values.entries()) bytes.writeUIntLE(value, size * index, size);
  return bytes;
}

const u16 = (...values: number[]): Buffer => littleEndian(2, values);
const u32 = (...values: number[]): Buffer => littleEndian(4, values);

/**
 * Writes a ZIP file without compression, because compressed output differs between zlib releases.
 */
function zip(files: Files): Buffer {
  const entries: Buffer[] = [];
  const directory: Buffer[] = [];
  let offset = 0;
  for (const [path, text] of Object.entries(files)) {
    const [name, data] = [Buffer.from(path), Buffer.from(text)];
    const header = Buffer.concat([
      // No flags, no compression, and midnight.
      u16(ZIP_VERSION, 0, 0, 0, JANUARY_1_1980),
      // The compressed size equals the original size.
      u32(crc32(data), data.length, data.length),
      // No extra field follows the name.
      u16(name.length, 0),
    ]);

    const entry = Buffer.concat([u32(FILE_HEADER_SIGNATURE), header, name, data]);
    entries.push(entry);
    directory.push(u32(DIRECTORY_HEADER_SIGNATURE), u16(MADE_ON_UNIX | ZIP_VERSION), header);
    // No comment, the first disk, and no attributes but the mode.
    directory.push(u16(0, 0, 0, 0, FILE_MODE), u32(offset), name);
    offset += entry.length;
  }

  const list = Buffer.concat(directory);
  const count = entries.length;
  // The end record says where the directory is. Its zeros are disk numbers and an empty comment.
  const end = [u32(END_SIGNATURE), u16(0, 0, count, count), u32(list.length, offset), u16(0)];
  return Buffer.concat([...entries, list, ...end]);
}
