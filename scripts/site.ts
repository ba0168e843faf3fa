// `npm run site`: builds the manual as a site with search, into `.kommander/site`. VitePress is
// installed at the first run, and reads copies of the pages.
//
// SITE_BASE is the path below which the site is served (default `/`). SITE_SOURCE_URL is the
// address of the repository's files; without it, links to source files become plain text.

import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import {
  anchorOf,
  filesLike,
  isInstalledOrBuilt,
  linksOf,
  read,
  root,
  writeInto,
} from '../test/support/pages.ts';
import { installedCommand } from './installed-command.ts';

const { SITE_BASE: base = '/', SITE_SOURCE_URL: sourceUrl } = process.env;
const pages = filesLike(['*.md', '{benchmarks,docs,examples}/**/*.md']).filter(
  (page) => !isInstalledOrBuilt(page),
);
const images = 'docs/images';
const vitepress = installedCommand('vitepress', '1.6.4');
// A page imports Vue, so it must lie beside the generator's packages.
const copies = path.join(vitepress, '../../../pages');
const outDir = path.join(root, '.kommander/site');

const config = {
  title: 'Kommander',
  description: 'A Raft consensus library for Node.js and TypeScript',
  base,
  outDir,
  ignoreDeadLinks: 'localhostLinks',
  themeConfig: {
    nav: [
      { text: 'Manual', link: '/docs/' },
      { text: 'Examples', link: '/examples/' },
      { text: 'Changelog', link: '/CHANGELOG' },
    ],
    sidebar: sidebar(),
  },
};

rmSync(copies, { recursive: true, force: true });
for (const page of pages)
  await writeInto(copies, siteName(page), frontMatterOf(page) + withSiteLinks(page));
cpSync(path.join(root, images), path.join(copies, images), { recursive: true });
// JSON has no functions, so the settings that need one are added as source text.
const configLines = [
  `const config = ${JSON.stringify(config)};`,
  // Headings get the anchors that they have in the repository, and braces are no attributes.
  `config.markdown = { anchor: { slugify: ${anchorOf.toString()} }, attrs: { disable: true } };`,
  // A result of the search has all words of the query.
  `const searchOptions = { combineWith: 'AND', boostDocument: ${searchWeightOf.toString()} };`,
  "config.themeConfig.search = { provider: 'local', options: { miniSearch: { searchOptions } } };",
  'export default config;',
];
await writeInto(copies, '.vitepress/config.mjs', `${configLines.join('\n')}\n`);
execFileSync(process.execPath, [vitepress, 'build', copies], { stdio: 'inherit' });
process.stdout.write(`The site is in ${outDir}. To look at it: ${vitepress} preview ${copies}\n`);

/**
 * Ranks the guides above the pages that only list a word. It runs in the reader's browser, so it
 * can use nothing else of this file.
 */
function searchWeightOf(sectionUrl: string): number {
  if (/\/reference\/names\/|\/CHANGELOG\./.test(sectionUrl)) return 0.1;
  return /\/docs\/(?:start|build|operate)\//.test(sectionUrl) ? 1.5 : 1;
}

/** Keeps the internals out of the search, where they would displace the pages for users. */
function frontMatterOf(page: string): string {
  return page.startsWith('docs/internals/') ? '---\nsearch: false\n---\n' : '';
}

function siteName(page: string): string {
  return page.replace(/README\.md$/, 'index.md');
}

function withSiteLinks(page: string): string {
  // Code matches first, so that nothing in it is taken for a link.
  const codeOrLink = /^```[\s\S]*?^```$|`[^`\n]*`|\[([^\]]*)\]\(([^):#\s]+)(#[^)\s]*)?\)/gm;
  const relink = (whole: string, text: string, file?: string, anchor = ''): string => {
    if (file === undefined) return whole;
    const target = path.posix.join(path.posix.dirname(page), file);
    if (pages.includes(target)) return `[${text}](${siteName(file)}${anchor})`;
    if (target.startsWith(images) || !existsSync(path.join(root, target))) return whole;
    return sourceUrl === undefined ? text : `[${text}](${sourceUrl}/${target}${anchor})`;
  };
  return read(page).replace(codeOrLink, relink);
}

/** The sections of the manual's index, each with the pages that it lists. */
function sidebar(): object[] {
  const pagesIn = (folder: string, text: string): string[] =>
    linksOf(text)
      .filter((link) => link.endsWith('.md'))
      .map((link) => path.posix.join(folder, link));
  const internals = 'docs/internals/README.md';
  const [, ...sections] = read('docs/README.md').split(/^## /m);
  return sections.map((section, position) => {
    const listed = pagesIn('docs', section).flatMap((page) =>
      page === internals ? pagesIn('docs/internals', read(page)) : page,
    );
    const items = [...new Set(listed)].map((page) => ({
      text: /^# (.*)/m.exec(read(page))?.[1]?.replaceAll('`', ''),
      link: `/${siteName(page)}`,
    }));
    return { text: section.split('\n', 1)[0], collapsed: position > 0, items };
  });
}
