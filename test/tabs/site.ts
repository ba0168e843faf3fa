// The server of the page in the test of tabs: its script, and the tokens that it asks for.

import { createServer } from 'node:http';
import type { TestContext } from 'node:test';
import { build } from 'esbuild';
import { createToken } from '../../src/client/with-recipes.ts';
import { listening } from '../sockets/support.ts';

export const signWith = 'the-token-with-which-the-site-signs-0123456789';

const page = `
  import { createServiceClient } from 'kommander/client';
  import { useSyncExternalStore } from 'react';
  import { createRoot } from 'react-dom/client';

  const { urls, room } = JSON.parse(decodeURIComponent(location.hash.slice(1)));
  let kept;
  const token = async ({ refused } = {}) => {
    if (kept === undefined || kept === refused) kept = await (await fetch('/token')).text();
    return kept;
  };
  const board = createServiceClient({ urls, token }).service('board');
  globalThis.add = () => board.add(room, { timeoutMs: 120_000 });

  function Count() {
    const { subscribe, getSnapshot } = board.count.follow(room);
    const { answer, isCurrent } = useSyncExternalStore(subscribe, getSnapshot);
    return <p>{answer}{isCurrent ? '' : ' (not current)'}</p>;
  }
  createRoot(document.querySelector('main')).render(<Count />);`;

export interface Site {
  url: string;
  /** Of the tokens that it gives from now on. */
  ttlMs: number;
}

export async function openSite(t: TestContext, ttlMs: number): Promise<Site> {
  const { outputFiles } = await build({
    stdin: { contents: page, loader: 'tsx', resolveDir: import.meta.dirname },
    jsx: 'automatic',
    bundle: true,
    minify: true,
    write: false,
  });
  const site = { url: '', ttlMs };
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
