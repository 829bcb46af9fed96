/** Prints the first result of each query in the built site: `node site/find.js 'add a node'`. */
import { readdirSync } from 'node:fs';
// VitePress installs this package, and the index must be read by the version that wrote it.
import MiniSearch from 'minisearch';
import { SEARCH } from './.vitepress/search.js';

const CHUNKS = new URL('../.out/site/assets/chunks/', import.meta.url);

const file = readdirSync(CHUNKS).find((name) => name.startsWith('@localSearchIndex'));
const { default: json } = await import(new URL(file, CHUNKS));
const { options, searchOptions } = SEARCH.options.miniSearch;
const index = MiniSearch.loadJSON(json, { ...options, searchOptions });

for (const query of process.argv.slice(2)) {
  const [first] = index.search(query);
  console.log(`${query}: ${first?.id ?? 'nothing'}`);
}
