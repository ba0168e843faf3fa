// The form for the token, in headless Chromium.
// Slow: it drives a browser.

import { suite, test } from 'node:test';
import { skipWithoutBrowser } from '../support/browser.ts';
import { picture, press, shows, tokens } from './fixtures.ts';
import { siteWith } from './site.ts';

suite('the sign-in', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  const site = siteWith({ http: { listen: '127.0.0.1:0', tokens: [tokens.full] } });

  async function paste(text: string): Promise<void> {
    await site.page.getByLabel('Token').focus();
    await site.page.evaluate(`navigator.clipboard.writeText(${JSON.stringify(text)})`);
    await site.page.keyboard.press('ControlOrMeta+V');
    await site.page.keyboard.press('Enter');
  }

  test('says what is wrong with a text that cannot be a token', async () => {
    await site.visit([]);
    for (const [text, message] of [
      [`Bearer ${tokens.full}`, 'without Bearer'],
      ['the token that acts', 'no spaces'],
      [`${tokens.full}é`, 'outside of ASCII'],
      ['x'.repeat(20_000), 'too long'],
      [`${tokens.full}\u200b`, 'an invisible one'],
      [`${tokens.full}\n${tokens.full}`, 'line breaks'],
      ['  ', 'only blanks'],
      [`Authorization: Bearer ${tokens.full}`, 'without Bearer'],
    ] as const) {
      await paste(text);
      await shows(site.page.getByRole('alert'), message);
    }
    await picture(site.page, 'malformed-token');
  });

  test('takes a token that was pasted with blanks around it', async () => {
    await site.visit([]);
    for (const text of [` ${tokens.full} `, `${tokens.full}\r\n`, `\t${tokens.full}\u00a0`]) {
      await paste(text);
      await press(site.page, 'Sign out');
    }
  });

  test('stays open if a proxy drops the token, or the token is a signed one', async () => {
    await site.visit([]);
    for (const [reason, message] of [
      ['no-token', 'has not reached the node'],
      ['service-only', 'a signed token'],
    ] as const) {
      await site.page.getByLabel('Token').waitFor();
      const json = { message: 'refused', details: { reason } };
      await site.page.route('**/v1/access', (route) => route.fulfill({ status: 401, json }));
      await paste(tokens.full);
      await shows(site.page.getByRole('alert'), message);
    }
  });
});
