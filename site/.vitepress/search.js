/**
 * The site's search. A search of the text alone fails in two ways: our pages do not use the words of
 * other tools, and an error code is mentioned in more places than the row that explains the code.
 *
 * So a section can have phrases, which come from search-words.js, and each row of a table of codes
 * is indexed as a section whose phrase is the code. An alert's section has its code as a phrase too.
 * If the whole query is one of those phrases, the section comes first. Otherwise, the words of the
 * phrases count like the words of a heading.
 *
 * VitePress sends `tokenize` and the functions of `searchOptions` to the browser as text, so those
 * functions cannot use any other name from this file.
 */
import { SEARCH_WORDS } from './search-words.js';

/** Pages about the code would crowd out the pages that a user looks for. */
const SEARCHED_PAGE = /^(docs\/(?!decisions|internals)|SECURITY|index)/;
const PAGE_OF_CODES = /^docs\/reference\/(task-)?errors\.md$/;
const ROW_OF_CODE = /<tr id="(code-(\w+))">(.*?)<\/tr>/gs;

const unseenPlaces = new Set(Object.keys(SEARCH_WORDS));

/** A rule for markdown-it that gives the row of each code an anchor, such as `code-noLeader`. */
export function addCodeAnchors({ tokens, env }) {
  if (!PAGE_OF_CODES.test(env.relativePath)) return;

  const seen = new Set();
  for (const [index, token] of tokens.entries()) {
    if (token.type !== 'tr_open') continue;
    const firstCell = tokens[index + 2].content;
    const code = /^`(\w+)`$/.exec(firstCell)?.[1];
    if (code === undefined || seen.has(code)) continue;

    seen.add(code);
    token.attrSet('id', `code-${code}`);
  }
}

/** Returns the HTML that is indexed. VitePress begins a new section at each heading. */
function renderForIndex(text, env, markdown) {
  if (!SEARCHED_PAGE.test(env.relativePath)) return '';
  return markdown.render(text, env).replace(ROW_OF_CODE, '<h3>$2<a href="#$1"></a></h3>$3');
}

/** Returns the phrases of a section, separated by commas, or undefined if it has none. */
function findPhrases({ id, title, titles }) {
  if (id.endsWith(`#code-${title}`)) return title;

  const [page, anchor] = id.replace(/^.*\/docs\//, '').split('.html#');
  const isTopOfPage = titles.length === 0;
  const place = isTopOfPage ? page : `${page}#${anchor}`;
  unseenPlaces.delete(place);

  const phrases = SEARCH_WORDS[place];
  const isAlert = page === 'operations/alerts' && /^[a-z]\w+$/.test(title);
  if (!isAlert) return phrases;
  return phrases === undefined ? title : `${title}, ${phrases}`;
}

/** Fails the build if a heading that search-words.js names has been renamed or removed. */
export function checkSearchWords() {
  if (unseenPlaces.size > 0)
    throw new Error(`search-words.js names missing sections: ${[...unseenPlaces].join(', ')}`);
}

/**
 * Splits a field or a query into terms. A whole phrase becomes one term that begins with `=`, so
 * that "add a node" and "How do I add nodes?" both have the term `=addnod`.
 */
function tokenize(text, field) {
  const filler = /^(an?|the|to|of|how|do|does|can|i|my|is|what|new|another)$/;
  const toWords = (phrase) =>
    (phrase.toLowerCase().match(/[\p{L}\d]+/gu) ?? []).filter((word) => !filler.test(word));
  const toStem = (word) => word.replace(/(?<=...)(ing|es|e|s)$/, '');
  const toTerm = (phrase) => `=${toWords(phrase).map(toStem).join('')}`;

  const isQuery = field === undefined;
  if (isQuery) return [...toWords(text), toTerm(text)];
  return field === 'phrases' ? text.split(',').map(toTerm) : toWords(text);
}

export const SEARCH = {
  provider: 'local',
  options: {
    _render: renderForIndex,
    miniSearch: {
      options: {
        fields: ['title', 'titles', 'text', 'phrases', 'phraseWords'],
        extractField: (section, field) =>
          field.startsWith('phrase') ? findPhrases(section) : section[field],
        tokenize,
      },
      searchOptions: {
        boost: { phrases: 1000, phraseWords: 4, title: 4, text: 2, titles: 1 },
        prefix: (term) => !term.startsWith('='),
        // A short word is one letter away from too many other words.
        fuzzy: (term) => (term.startsWith('=') || term.length < 5 ? 0 : 0.2),
        // A guide explains a subject, while the reference lists the rare cases.
        boostDocument: (id) => (/\/(guides|operations)\/(?!alerts|upgrade.*#from)/.test(id) ? 3 : 1),
      },
    },
  },
};
