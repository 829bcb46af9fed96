import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { slug } from 'github-slugger';
import { defineConfig } from 'vitepress';
import { addCodeAnchors, checkSearchWords, SEARCH } from './search.js';

const ROOT = join(import.meta.dirname, '../..');
const read = (path) => readFileSync(join(ROOT, path), 'utf8');
/** The path under which the site is served, such as `/quorate/`. */
const BASE = process.env.SITE_BASE || '/';

/**
 * The sidebar has the sections and the pages of docs/README.md, in the same order. A line such as
 * "Run tasks:" begins a group inside its section. Only the first section is unfolded, and VitePress
 * unfolds the section and the group of the current page.
 */
function readSidebar() {
  const seen = new Set();
  function listNewPages(text) {
    const pages = [];
    for (const [, link] of text.matchAll(/\]\(([^)#]+\.md)\)/g)) {
      const path = join('docs', link);
      if (!seen.has(path)) pages.push(toSidebarLink(path));
      seen.add(path);
    }
    return pages;
  }

  const [, ...sections] = read('docs/README.md').split(/^## /m);
  return sections.map((section, index) => {
    const [ungrouped, ...groups] = section.split(/^(?=\w.*:$)/m);
    const items = listNewPages(ungrouped);
    for (const group of groups)
      items.push({ text: getTitle(group), collapsed: true, items: listNewPages(group) });

    return { text: getTitle(section), collapsed: index > 0, items };
  });
}

const getTitle = (text) => text.split(/[:\n]/, 1)[0];

const toSidebarLink = (path) => ({
  text: /^# ([^:\n]+)/m.exec(read(path))[1].replaceAll('`', ''),
  link: `/${path.replace(/README\.md$|\.md$/, '')}`,
});

/** VitePress checks that a linked page exists, but not that the page has the linked heading. */
function checkAnchors(outDir) {
  const pages = readdirSync(outDir, { recursive: true }).filter((path) => path.endsWith('.html'));
  const texts = new Map(pages.map((path) => [path, readFileSync(join(outDir, path), 'utf8')]));
  const broken = [];
  for (const [path, html] of texts)
    for (const [, link] of html.matchAll(/<a [^>]*?href="([^":]*#[^"]+)"/g)) {
      const { pathname, hash } = new URL(link, `http://site${BASE}${path}`);
      const target = texts.get(pathname.slice(BASE.length).replace(/(^|\/)$/, '$1index.html'));
      if (!target?.includes(`id="${decodeURIComponent(hash.slice(1))}"`))
        broken.push(`${path} links to ${link}, but there is no such heading`);
    }
  if (broken.length > 0) throw new Error(`some links are broken:\n${broken.join('\n')}`);
}

/** llms.txt links to the Markdown files, so the site serves those files too. */
function publishMarkdown(outDir) {
  const files = execFileSync('git', ['ls-files', '*.md', 'llms.txt'], { cwd: ROOT, encoding: 'utf8' });
  for (const path of files.trim().split('\n'))
    if (existsSync(join(ROOT, path))) cpSync(join(ROOT, path), join(outDir, path));
}

export default defineConfig({
  title: 'Quorate',
  description: JSON.parse(read('package.json')).description,
  base: BASE,
  srcDir: '.out/pages',
  outDir: '../.out/site',
  cacheDir: '.out/cache',
  head: [['link', { rel: 'icon', href: `${BASE}icon.svg` }]],
  // The guides name addresses at which the reader's own cluster listens.
  ignoreDeadLinks: 'localhostLinks',
  markdown: {
    // Headings get the same anchors as on GitHub, and braces mean nothing special, as on GitHub.
    anchor: { slugify: slug },
    attrs: { disable: true },
    config(markdown) {
      markdown.core.ruler.push('code-anchors', addCodeAnchors);

      const renderCode = markdown.renderer.rules.code_inline;
      markdown.renderer.rules.code_inline = (...args) =>
        renderCode(...args).replace('<code', '<code v-pre');
    },
  },
  buildEnd({ outDir }) {
    checkAnchors(outDir);
    checkSearchWords();
    publishMarkdown(outDir);
  },
  themeConfig: {
    logo: '/icon.svg',
    nav: [
      { text: 'Tutorial', link: '/docs/tutorial' },
      { text: 'All pages', link: '/docs/' },
      { text: 'Changelog', link: '/CHANGELOG' },
    ],
    sidebar: readSidebar(),
    outline: [2, 3],
    search: SEARCH,
  },
});
