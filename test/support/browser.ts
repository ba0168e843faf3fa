// Headless Chromium for tests: the one on the PATH, driven by Playwright. It reaches nothing but
// this machine.

import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Browser } from 'playwright-core';

const folders = (process.env.PATH ?? '').split(path.delimiter);
/**
 * The shell is the same engine without the browser's own windows, which cost more than the pages.
 */
const executablePath = ['chromium-headless-shell', 'chromium']
  .flatMap((name) => folders.map((folder) => path.join(folder, name)))
  .find((file) => existsSync(file));

/** For the option `skip` of a test. */
export const skipWithoutBrowser = executablePath === undefined && 'chromium is not installed';

/**
 * A start costs about a second: share the browser among tests, and close it. Names that end in
 * `.test` lead to 127.0.0.1.
 */
export async function openBrowser(flags: readonly string[] = []): Promise<Browser> {
  if (executablePath === undefined) throw new Error('chromium is not installed');
  const { chromium } = await import('playwright-core');
  return await chromium.launch({
    executablePath,
    args: [
      ...flags,
      ...['--disable-gpu', '--disable-lcd-text', '--disable-quic', '--no-proxy-server'],
      '--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
    ],
  });
}
