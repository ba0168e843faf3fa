// One node without tokens and a page on its dashboard, shared by the tests of a suite.

import { after, before, beforeEach, type TestContext } from 'node:test';
import type { Browser, Locator, Page } from 'playwright-core';
import { hrefOf, type Query } from '../../src/dashboard/address.ts';
import type { KommanderNode, StartOptions } from '../../src/index.ts';
import { openBrowser } from '../support/browser.ts';
import { type RealNodes, realNodes } from '../support/real-nodes.ts';
import { desktop, press, watchPage } from './fixtures.ts';

export interface Site {
  readonly nodes: RealNodes;
  readonly node: KommanderNode;
  /** A new one for each test. */
  readonly page: Page;
  /** The topmost one. */
  readonly dialog: Locator;
  visit(parts: readonly string[], query?: Query): Promise<void>;
  /** Confirms the plan of the open dialog, after typing the text that it asks for. */
  confirm(button: string, text?: string): Promise<void>;
}

/** Call it in a suite. Its fields are there once the tests run. */
export function siteWith(options: Partial<StartOptions>): Site {
  let nodes: RealNodes;
  let browser: Browser;
  let page: Page;
  before(async () => {
    nodes = await realNodes(['a']);
    await nodes.form((id) => nodes.open(id, { http: { listen: '127.0.0.1:0' }, ...options }));
    browser = await openBrowser();
  });
  after(async () => {
    await browser.close();
    await nodes[Symbol.asyncDispose]();
  });
  beforeEach(async (context) => {
    const t = context as TestContext;
    const permissions = ['clipboard-read', 'clipboard-write'];
    page = await browser.newPage({ viewport: desktop, permissions });
    // A page reads less often after a slow answer, as on a busy host.
    page.setDefaultTimeout(90_000);
    t.after(() => page.close());
    watchPage(t, page);
  });
  return {
    get nodes() {
      return nodes;
    },
    get node() {
      return nodes.node('a');
    },
    get page() {
      return page;
    },
    get dialog() {
      return page.getByRole('dialog').last();
    },
    async visit(parts, query) {
      await page.goto(`${nodes.url('a')}/${hrefOf(parts, query)}`);
    },
    async confirm(button, text) {
      if (text !== undefined) await page.getByLabel('to confirm').fill(text);
      await press(this.dialog, button);
    },
  };
}
