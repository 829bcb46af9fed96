/**
 * Takes each recipe from docs/operations/backup.md, and restores a real database with it. The servers
 * run as programs, because a check cannot pull images. So a script takes the place of each `image`,
 * and the rest of the recipe is applied as it is written.
 */
import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse, stringify } from 'yaml';
import { must } from '../../../src/model/util/invariant.ts';
import { hasTool } from '../../runner/checks/tools.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { RECIPE_CASES, type RecipeCase } from './recipe-cases.ts';
import { addStore, skipWithoutTools, waitForBackup } from './volume-setup.ts';

t.setTimeout(0);

const PATH = `/usr/lib/postgresql/15/bin:${process.env['PATH']}:/usr/sbin`;
const START_MS = 180_000;
const RECIPES = BLOCKS.filter(
  ({ page, language, heading }) =>
    page === 'docs/operations/backup.md' && language === 'yaml' && heading !== 'Back up a volume',
);

/** The recipe as a file for the application `name`, with a program in the place of the image. */
function toFile(
  name: string,
  { heading, edit = (text) => text, program = {} }: RecipeCase,
): string {
  const recipe = must(
    RECIPES.find((block) => block.heading === heading),
    'the page has the recipe',
  );
  const file = parse(edit(recipe.text));
  const { image: _, ...service } = Object.values(file.services)[0] as Record<string, object>;

  const db = {
    ...service,
    ...program,
    env: { ...service['env'], ...program.env, PATH },
    shutdownDelay: '0s',
    update: { minHealthyTime: '0s' },
  };
  return stringify({ ...file, name, services: { db } });
}

t.test('every recipe of the page has a case', async (t) => {
  const listHeadings = (all: readonly { heading: string }[]) => all.map(({ heading }) => heading);
  t.same([...new Set(listHeadings(RECIPE_CASES))], listHeadings(RECIPES));
});

t.test('the recipes', { skip: skipWithoutTools('garage'), timeout: 0 }, async (t) => {
  const folder = temporary(t);
  chmodSync(folder, 0o755);
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client } = cluster;
  // PostgreSQL refuses to run as root.
  const user = process.getuid?.() === 0 ? ['--exec-user', 'nobody'] : [];
  await cluster.local.startWorker('w1', [
    '--volumes',
    join(folder, 'volumes'),
    '--allow-service-exec',
    ...user,
  ]).ready;
  const { restoreArgs } = await addStore(t, cluster, 'garage');

  async function run(...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await cluster.cli(...args);
    if (code !== 0) throw new Error(`quorate ${args.join(' ')} has failed: ${stderr}`);
    return stdout.trim();
  }

  async function restoreWithRecipe(t: Test, name: string, recipeCase: RecipeCase): Promise<void> {
    const [service, volume, file] = [`${name}.db`, `${name}.data`, join(folder, `${name}.yaml`)];
    /** Pipes statements into the database's own client, and returns its output. */
    const send = (statements: string) =>
      run(
        'services',
        'exec',
        service,
        '--',
        'sh',
        '-c',
        `echo "$0" | ${recipeCase.client}`,
        statements,
      );
    const deploy = async (password: string): Promise<void> => {
      await client.secrets.set(name, { DB_PASSWORD: password });
      await run('apply', file);
    };

    writeFileSync(file, toFile(name, recipeCase));
    await deploy('first-password');
    await send(recipeCase.fill);
    const { id } = await client.volumes.backup(volume);

    // The data is damaged, and the password changes after the backup.
    await send(recipeCase.damage);
    await deploy('second-password');
    t.not(await send(recipeCase.read), recipeCase.expected, 'the data is lost');

    await run(...restoreArgs(volume, '--backup', id));
    const isHealthy = async () => (await client.services.get(service)).counts.healthy === 1;
    await waitFor('the restored service', isHealthy, undefined, START_MS);
    t.equal(await send(recipeCase.read), recipeCase.expected, 'the data is back');
    await waitForBackup(cluster, volume);
  }

  for (const [index, recipeCase] of RECIPE_CASES.entries()) {
    const { heading, tool, title = heading } = recipeCase;
    const skip = !hasTool(tool) && `${tool} is not installed`;
    await t.test(title, { skip, timeout: 0 }, async (t) => {
      t.teardown(() => client.services.delete(`site${index}.db`));
      await restoreWithRecipe(t, `site${index}`, recipeCase);
    });
  }
});
