import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from './package-root.ts';

/**
 * The pages of docs/ and the skill for coding agents, as paths from the root. The decisions are left
 * out, because they also show what was rejected.
 */
export const DOC_PAGES: readonly string[] = readdirSync(join(packageRoot(), 'docs'), {
  recursive: true,
  encoding: 'utf8',
})
  .filter((path) => path.endsWith('.md') && !path.startsWith('decisions/'))
  .map((path) => `docs/${path}`)
  .concat('skills/quorate/SKILL.md')
  .sort();

/**
 * The pages whose code needs frameworks or servers. test/compatibility/frameworks/guides.ts runs
 * it.
 */
export const STACK_PAGES = {
  frameworks: 'docs/guides/frameworks.md',
  transactions: 'docs/guides/transactions.md',
};

export const isStackPage = (page: string): boolean => Object.values(STACK_PAGES).includes(page);
