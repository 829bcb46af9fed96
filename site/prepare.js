/**
 * Copies the Markdown pages into the folder from which VitePress builds the site. The pages are
 * written for GitHub, so each README.md becomes the index of its folder, and the links are adjusted.
 * A source file that a page links to is published as plain text.
 */
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';

const ROOT = join(import.meta.dirname, '..');
const PAGES = join(import.meta.dirname, '.out/pages');
const IMAGE = /\.(png|svg)$/;
/** Matches a block of code, a span of code, or a link. Only the link has groups. */
const CODE_OR_LINK = /^ *```[\s\S]*?^ *```|`[^`\n]*`|\[((?:[^\]`\n]|`[^`\n]*`)*)\]\(([^)\s]+)\)/gm;

const toIndex = (path) => path.replace(/README\.md$/, 'index.md');
const publish = (path, name = path) => cpSync(join(ROOT, path), join(PAGES, 'public', name));
const brokenLinks = [];

function rewriteLink(page, label, link) {
  const [to, anchor] = link.split('#');
  if (to === '' || to.includes(':')) return `[${label}](${link})`;
  let target = join(dirname(page), to);
  if (!existsSync(join(ROOT, target))) {
    brokenLinks.push(`${page} links to ${link}, but there is no ${target}`);
    return label;
  }
  if (statSync(join(ROOT, target)).isDirectory()) {
    target = join(target, 'README.md');
    if (!existsSync(join(ROOT, target))) return label;
  }
  const fromPage = (path) => `./${relative(dirname(page), path)}`;
  if (target.endsWith('.md'))
    return `[${label}](${fromPage(toIndex(target))}${anchor ? `#${anchor}` : ''})`;
  if (IMAGE.test(target)) {
    cpSync(join(ROOT, target), join(PAGES, target));
    publish(target);
    return `[${label}](${fromPage(target)})`;
  }
  // A browser would download a .ts file, or take it for a video.
  const name = /\.(json|txt)$/.test(target) ? target : `${target.replace(/(^|\/)\./g, '$1')}.txt`;
  publish(target, name);
  return `[${label}](${fromPage(name)})`;
}

rmSync(PAGES, { recursive: true, force: true });
const listing = execFileSync('git', ['ls-files', '-co', '--exclude-standard', '*.md'], {
  cwd: ROOT,
  encoding: 'utf8',
});
for (const page of listing.trim().split('\n')) {
  if (!existsSync(join(ROOT, page))) continue;
  const text = readFileSync(join(ROOT, page), 'utf8').replace(CODE_OR_LINK, (found, label, link) =>
    link === undefined ? found : rewriteLink(page, label, link),
  );
  mkdirSync(join(PAGES, dirname(page)), { recursive: true });
  writeFileSync(join(PAGES, toIndex(page)), text);
}
publish('src/dashboard/icon.svg', 'icon.svg');

if (brokenLinks.length > 0) {
  console.error(`error: some links are broken:\n${brokenLinks.join('\n')}`);
  process.exitCode = 1;
}
