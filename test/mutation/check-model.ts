import { explore } from '../simulation/model-check/explore.ts';
import { begin, FAMILIES } from '../simulation/model-check/families.ts';

/**
 * A child process of the mutation run. Explores one family with its short budget. The last line of
 * output names the violated rule.
 */
const name = process.argv[2];
const family = FAMILIES.find((candidate) => candidate.name === name);
if (family === undefined) throw new Error(`no family is called ${name}`);

// The opening also runs on the mutated core, so a bug may already show there.
const { model, first } = begin(family, family.short);
const { found, states } = explore(model, first, 400_000);

const text = found === null ? `${states} states` : `${found.text}, after ${states} states`;
process.stdout.write(`${JSON.stringify({ named: found?.rule ?? null, text })}\n`);
