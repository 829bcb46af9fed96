/** The command behind `make check`. README.md in this folder describes how to use it. */
import { readFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../support/package-root.js';
import { hashFiles, hashPart } from './inputs.js';
import { type Part, TIERS, type Tier } from './part.js';
import { CheckRecord } from './record.js';
import { runParts } from './run.js';
import { readFoundSeeds, withFoundSeeds } from './seeds.js';
import { loadParts, takeShard, takeTier } from './select.js';
import { formatGaps, formatList } from './status.js';

const root = packageRoot();
const FOUND_SEEDS = join(root, 'test/checks/found-seeds.json');
const write = (text: string): void => void process.stdout.write(text);

function refuse(message: string): never {
  process.stderr.write(`error: ${message}\n`);
  process.exit(2);
}

const { values, positionals: names } = parseArgs({
  allowPositionals: true,
  options: {
    tier: { type: 'string' },
    shard: { type: 'string', default: '1/1' },
    again: { type: 'boolean' },
    list: { type: 'boolean' },
    save: { type: 'boolean' },
    // Lists the parts that lack a pass. `--require` also fails if such a part lacks a reason.
    gaps: { type: 'boolean' },
    require: { type: 'boolean' },
  },
});
const isAboutRelease = values.save || values.gaps || values.require;
const tier = (values.tier ?? (isAboutRelease ? 'release' : 'ci')) as Tier;
if (!TIERS.includes(tier)) refuse(`there is no tier "${tier}". The tiers are ${TIERS.join(', ')}`);

/** Applies SEEDS and ARGS, with which a person replays or narrows a part. */
function customize(part: Part): Part {
  const { SEEDS, ARGS = '' } = process.env;
  return {
    ...part,
    ...(SEEDS && part.seeds && { seeds: { fixed: SEEDS } }),
    command: [...part.command, ...(ARGS.match(/\S+/g) ?? [])],
  };
}

async function selectParts(): Promise<readonly Part[]> {
  const found = readFoundSeeds(FOUND_SEEDS);
  const all = (await loadParts(tier)).map((part) => customize(withFoundSeeds(part, found)));
  if (process.env['ARGS'] && names.length !== 1) refuse('ARGS needs exactly one part in ONLY');
  const named = names.map(
    (name) =>
      all.find((part) => part.name === name) ??
      refuse(`no part is called ${name}. To see all parts, run make check LIST=1`),
  );
  if (process.env['SEEDS'] && named.length > 0 && named.every(({ seeds }) => seeds === undefined))
    refuse(`${names.join(', ')} takes no SEEDS. To run one test file with it, use make test-file`);
  const listsAll = values.list && values.tier === undefined;
  const selected = named.length > 0 ? named : listsAll ? all : takeTier(all, tier);
  return (
    takeShard(selected, values.shard ?? '1/1') ??
    refuse(`the shard ${values.shard} is not valid. Write 2/6 for the second of six shards`)
  );
}

function readFiles(): Map<string, string> {
  try {
    return hashFiles(root);
  } catch (error) {
    return refuse(`make check needs a Git clone to find the code that it checks: ${error}`);
  }
}

if (values.save && (names.length > 0 || tier !== 'release' || values.shard !== '1/1'))
  refuse('SAVE=1 saves the record of all parts of a release, so leave out ONLY, TIER and SHARD');
const parts = await selectParts();
const files = readFiles();
const getHash = (part: Part): string => hashPart(part, files, process.env);
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
const savedFile = `test/checks/records/${version}.json`;
// The release workflow sees only the committed record, so `--require` ignores the local runs too.
const localFile = values.require ? devNull : join(root, '.out/checks.jsonl');
const record = new CheckRecord(localFile, join(root, savedFile));

if (values.list) write(formatList(parts, record, getHash));
else if (isAboutRelease) {
  const { text, unexplained } = formatGaps(parts, record, getHash);
  write(text);
  if (values.save) {
    record.save(new Map(parts.map((part) => [part.name, getHash(part)])));
    write(`The record is now in ${savedFile}. Commit that file.\n`);
  }
  if (values.require && unexplained > 0)
    refuse(`run make check TIER=release and make check SAVE=1, or give reasons in ${savedFile}`);
} else {
  const reportFile = process.env['PART_REPORT'];
  // A part may call make or this command again, which must not inherit the choices of this run.
  for (const name of ['PART_REPORT', 'MAKEFLAGS', 'ONLY', 'TIER', 'SHARD', 'ARGS', 'FILES'])
    delete process.env[name];
  const trustsRecord = !values.again && !process.env['CI'];
  const options = {
    write,
    record,
    getHash,
    trustsRecord,
    tier: values.tier,
    foundSeedsFile: FOUND_SEEDS,
    reportFile,
  };
  process.exitCode = (await runParts(parts, options)) ? 0 : 1;
}
