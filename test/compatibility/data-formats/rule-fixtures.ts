import { join } from 'node:path';
import { findRelease, RULES, type Rule, VERSIONS } from '../../../src/model/versions.ts';
import { FIXTURES } from './archives.ts';
import { RULE_STORIES } from './rule-stories.ts';

/** The file of each story, in the set of the last release without the story's rule. */
export const listRuleFixtures = () =>
  (Object.keys(RULE_STORIES) as Rule[]).flatMap((rule) => {
    const release = findRelease(RULES[rule] - 1, VERSIONS) as string;
    return Object.entries(RULE_STORIES[rule] ?? {}).map(([story, play]) => {
      const path = join(FIXTURES, release, 'rules', `${rule}-${story}.tar.gz`);
      return { rule, story, release, path, play };
    });
  });
