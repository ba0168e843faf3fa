// The focus and the actions of a list stay where the user is, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { skipWithoutBrowser } from '../support/browser.ts';
import { failJobs, numbers } from './failed-jobs.ts';
import { desktop, follow, phone, press, shows } from './fixtures.ts';
import { siteWith } from './site.ts';

suite('a list', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  const site = siteWith({ machines: { recipes: recipeMachine } });
  const focusIs = (selector: string, hasText: string | RegExp = ''): Promise<void> =>
    site.page.locator(`${selector}:focus`, { hasText }).waitFor();

  async function openQueue(name: string, jobCount: number): Promise<void> {
    await using recipes = openRecipes(site.node);
    await failJobs(recipes.queue(name), numbers(jobCount));
    await site.visit(['queues', name]);
    await shows(site.page, `${jobCount} in all`);
  }

  test('keeps the focus on Next up to its last page, and on a tab', async () => {
    const { page } = site;
    await openQueue('paged', 45);
    await follow(page, 'Next');
    await shows(page, '21–40 of 45');
    await focusIs('a', 'Next');
    await page.keyboard.press('Enter');
    await shows(page, '41–45 of 45');
    await focusIs('a', 'Next');
    await page.keyboard.press('Shift+Tab');
    await focusIs('a', 'Previous');
    await follow(page, /^Ready/);
    await shows(page, 'No job is ready.');
    await focusIs('a', 'Ready');
  });

  test('has the focus at the nearest control after an action has removed its button', async () => {
    const { page } = site;
    await openQueue('retried', 3);
    await page.getByRole('checkbox').nth(1).press('Space');
    await press(page, 'Retry 1…');
    await site.confirm('Retry the job');
    await shows(page, '2 in all');
    await press(site.dialog, 'Close');
    await focusIs('.bar button', 'Retry all');
    await page.keyboard.press('Enter');
    await site.confirm('Retry all');
    await shows(page, 'No job is failed.');
    await press(site.dialog, 'Close');
    await focusIs('.tabs a', 'Failed');
  });

  test('keeps the focus among the buttons of a job that is retried', async () => {
    const { page } = site;
    await openQueue('single', 1);
    await page.getByRole('table').getByRole('link').press('Enter');
    await press(page, 'Retry…');
    await site.confirm('Retry the job');
    await shows(page.locator('.heading'), 'ready');
    await press(site.dialog, 'Close');
    await focusIs('.heading button');
  });

  test('does not take back a focus that a click has ended', async () => {
    const { page } = site;
    await openQueue('clicked', 1);
    await page.getByRole('checkbox').first().focus();
    await page.getByText('1 in all').click();
    for (const _ of numbers(2)) await page.waitForResponse('**/v1/cluster');
    assert.equal(await page.evaluate('document.activeElement.tagName'), 'BODY');
  });

  test('does not take back a focus that the browser has ended', async () => {
    const { page } = site;
    await openQueue('blurred', 1);
    const field = page.getByLabel('Id or unique id');
    await field.focus();
    // As a phone does when its keyboard is closed.
    await field.blur();
    for (const _ of numbers(2)) await page.waitForResponse('**/v1/cluster');
    assert.equal(await page.evaluate('document.activeElement.tagName'), 'BODY');
  });

  test('lets the focus leave Copy, by a key or a click', async () => {
    const { page } = site;
    await openQueue('copied', 1);
    await page.getByRole('table').getByRole('link').press('Enter');
    const block = page.getByRole('group', { name: 'Error' });
    for (const [leave, tagName] of [
      [() => page.keyboard.press('Tab'), 'PRE'],
      [() => block.getByRole('heading').click(), 'BODY'],
    ] as const) {
      await press(block, 'Copy');
      await shows(block, 'Copied');
      await leave();
      await shows(block, /^Copy$/);
      assert.equal(await page.evaluate('document.activeElement.tagName'), tagName);
    }
  });

  test('lets Tab pass the plots', async () => {
    await site.visit([]);
    const plot = site.page.getByRole('group', { name: 'Plots' });
    await plot.press('Tab');
    assert.equal(await plot.and(site.page.locator(':focus')).count(), 0);
  });

  test('stays where it is when the focus moves among its actions', async () => {
    const { page } = site;
    await openQueue('still', 20);
    for (const size of [phone, { ...desktop, height: 500 }]) {
      await page.setViewportSize(size);
      await page.getByRole('checkbox').last().check();
      const scrollPx = await page.evaluate('scrollY');
      await page.getByRole('button', { name: 'Retry 1…' }).focus();
      await page.keyboard.press('Tab');
      await focusIs('button', 'Remove 1…');
      assert.equal(await page.evaluate('scrollY'), scrollPx);
    }
  });

  test('has its actions in sight when it is scrolled', async () => {
    const { page } = site;
    await openQueue('scrolled', 20);
    for (const size of [phone, { ...desktop, height: 500 }]) {
      await page.setViewportSize(size);
      await page.getByRole('checkbox').last().check();
      await page.evaluate('scrollTo(0, document.body.scrollHeight)');
      const box = await page.getByRole('button', { name: 'Retry 1…' }).boundingBox();
      const point = `${Number(box?.x) + 9}, ${Number(box?.y) + 9}`;
      const text = await page.evaluate(`document.elementFromPoint(${point})?.textContent`);
      assert.equal(text, 'Retry 1…');
    }
  });
});
