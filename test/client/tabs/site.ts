// The server of the page in the test of tabs: the manual's lines as a script, and their tokens.

import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { build } from 'esbuild';
import { createToken } from '../../../src/client/with-recipes.ts';
import { listening } from '../../http/sockets/support.ts';
import { filesOf, root, writeInto } from '../../support/pages.ts';

export const signWith = 'the-token-with-which-the-site-signs-0123456789';

/** Appended to the manual's component: draws it with what the address of the tab says. */
const main = `
  import { createRoot } from 'react-dom/client';

  createRoot(document.querySelector('main')).render(<Notes room={settings.room} />);
  globalThis.summary = () => {
    const isLive = document.querySelector('[role=status]')?.textContent === 'Live';
    return document.querySelectorAll('li').length + (isLive ? '' : ' (not current)');
  };`;
const settings = 'const settings = JSON.parse(decodeURIComponent(location.hash.slice(1)));';

export interface Site {
  url: string;
  readonly serviceFile: string;
  /** Of the tokens that it gives from now on. */
  ttlMs: number;
}

export async function openSite(t: TestContext, ttlMs: number): Promise<Site> {
  // Only inside the project do the files of the manual find their packages.
  mkdirSync(path.join(root, '.kommander'), { recursive: true });
  const directory = mkdtempSync(path.join(root, '.kommander', 'tabs-'));
  t.after(() => rmSync(directory, { recursive: true }));
  // A busy host needs more than the usual time for a command.
  const options = 'urls: settings.urls, timeoutMs: 200_000';
  const files = filesOf('docs/build/web-pages.md');
  for (const [name, text] of files)
    await writeInto(directory, name, text.replace("urls: ['/kommander']", options));
  const { outputFiles } = await build({
    stdin: { contents: files.get('Notes.tsx') + main, loader: 'tsx', resolveDir: directory },
    banner: { js: settings },
    jsx: 'automatic',
    bundle: true,
    minify: true,
    write: false,
    // As for a package in `node_modules`, about whose unused imports esbuild says nothing.
    logOverride: { 'ignored-bare-import': 'silent' },
  });
  const site = { url: '', serviceFile: path.join(directory, 'board.ts'), ttlMs };
  const server = createServer(({ url }, response) => {
    if (url === '/token')
      void createToken({
        signWith,
        service: 'board',
        write: '*',
        id: 'ada',
        ttlMs: site.ttlMs,
      }).then((token) => response.end(token));
    else if (url === '/page.js')
      response.setHeader('cache-control', 'max-age=600').end(outputFiles[0]?.text);
    else
      response
        .setHeader('content-type', 'text/html')
        .end('<link rel="icon" href="data:,"><main></main><script src="/page.js"></script>');
  });
  site.url = await listening(t, server);
  return site;
}
