// The course of every accident: nobody names its cause; it happens; everybody names it; the printed
// next step is taken; nobody names it any more, and every acknowledged write is there.

import assert from 'node:assert/strict';
import { appendFileSync, writeFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import type { CheckName, Examination } from '../../src/cli/doctor/check.ts';
import type { FindingCause } from '../../src/index.ts';
import { runCommand } from '../support/command-line.ts';
import type { NodeProcess } from '../support/node-process.ts';
import { allReady } from '../support/ready.ts';
import { until } from '../support/until.ts';
import { Load } from './load.ts';
import { type Blame, displayed, explained, scraped } from './views.ts';

export interface Accident {
  readonly cause: FindingCause;
  /** What the next step has to say, because `repair` does it. */
  readonly advice: RegExp;
  /** The check of `kommander doctor` that objects, given the options of the victim. */
  readonly check?: CheckName;
  /** No node takes writes until the repair. */
  readonly stopsWrites?: true;
  /** Starts a healthy cluster. */
  arrange(t: TestContext): Promise<Scene>;
}

export interface Scene {
  readonly nodes: readonly NodeProcess[];
  /** The node to blame; absent if the quorum is lost. */
  readonly victim?: NodeProcess;
  strike(load: Load): unknown;
  repair(): unknown;
}

export interface Audience {
  /** Absent: the dashboard is left out. */
  readonly browser?: Browser;
  /** The beginning of the paths of pictures and of the transcript. Absent: none are kept. */
  readonly record?: string | undefined;
}

/** The dashboards by their nodes. They stay open, so they have to follow by themselves. */
type Pages = ReadonlyMap<NodeProcess, Page | undefined>;

export async function play(
  t: TestContext,
  accident: Accident,
  { browser, record }: Audience,
): Promise<void> {
  const { cause } = accident;
  const scene = await accident.arrange(t);
  const { nodes, victim } = scene;
  const witness = nodes.find((node) => node !== victim);
  assert.ok(witness);
  const pages = new Map<NodeProcess, Page | undefined>();
  for (const node of [witness, victim ?? []].flat())
    pages.set(node, browser && (await openDashboard(t, browser, node)));
  const load = new Load(nodes.map(({ url }) => url));
  const isClear = (blames: readonly Blame[]): boolean =>
    blames.every((each) => each.cause !== cause);
  const isNamed = (blames: readonly Blame[]): boolean =>
    !isClear(blames) &&
    blames.every((each) => each.cause !== cause || each.nodeId === victim?.nodeId);
  try {
    await load.progress();
    await allViews(`no ${cause} before`, { nodes, pages }, isClear);

    await scene.strike(load);
    await allViews(`${cause} of ${victim?.nodeId ?? 'no single node'}`, { nodes, pages }, isNamed);
    if (record) await keep(record, pages);
    if (victim && !accident.stopsWrites) await load.progress([witness.url]);
    if (accident.check) await checkDoctor(victim ?? witness, accident.check);
    const { nextStep = '' } =
      (await explained(witness.url)).find((each) => each.cause === cause) ?? {};
    assert.match(nextStep, accident.advice);

    await scene.repair();
    await allReady(nodes);
    await load.progress();
    await allViews(`no ${cause} after the repair`, { nodes, pages }, isClear);
    if (record) await keep(`${record}-repaired`, pages);
    await load.stop();
    t.diagnostic(
      `${cause}: named and cleared; ${await load.verify()} acknowledged writes, none lost`,
    );
  } catch (error) {
    if (record) await keep(`${record}-failed`, pages);
    throw error;
  } finally {
    await load.stop();
    if (record)
      for (const { nodeId, stderr } of nodes) writeFileSync(`${record}-${nodeId}.log`, stderr);
  }
}

async function openDashboard(
  t: TestContext,
  browser: Browser,
  { url }: NodeProcess,
): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1_200, height: 900 } });
  t.after(() => page.close());
  await Promise.all([page.waitForResponse(/\/v1\/cluster/), page.goto(url)]);
  return page;
}

/** Waits until all views of the nodes that live agree at the same time. */
async function allViews(
  expected: string,
  { nodes, pages }: { readonly nodes: readonly NodeProcess[]; readonly pages: Pages },
  isRight: (blames: readonly Blame[]) => boolean,
): Promise<void> {
  const seen: Record<string, readonly Blame[]> = {};
  try {
    await until(async () => {
      seen.metrics = await scraped(nodes.flatMap(({ hasEnded, url }) => (hasEnded ? [] : url)));
      for (const [{ nodeId, url, hasEnded }, page] of pages) {
        if (hasEnded) continue;
        seen[`explain at ${nodeId}`] = await explained(url);
        if (page) seen[`dashboard at ${nodeId}`] = await displayed(page);
      }
      return Object.values(seen).every(isRight);
    }, 500);
  } catch (cause) {
    const lines = Object.entries(seen).map(
      ([view, blames]) => `${view}: ${JSON.stringify(blames, ['cause', 'nodeId'])}`,
    );
    throw new Error(`expected ${expected}, and saw\n${lines.join('\n')}`, { cause });
  }
}

async function checkDoctor({ flags }: NodeProcess, name: CheckName): Promise<void> {
  const { stdout } = await runCommand(['doctor', ...flags, '--output', 'json']);
  const { checks } = JSON.parse(stdout) as Examination;
  const objections = checks.filter(({ verdict }) => verdict === 'failed' || verdict === 'warning');
  assert.ok(
    objections.some((check) => check.name === name),
    stdout,
  );
}

/** Writes what an operator sees now. */
async function keep(record: string, pages: Pages): Promise<void> {
  writeFileSync(`${record}.txt`, '');
  for (const [{ nodeId, url, flags }, page] of pages) {
    await page?.screenshot({ path: `${record}-${nodeId}.png`, fullPage: true });
    for (const words of [
      ['explain', '--url', url],
      ['doctor', ...flags],
    ]) {
      const { stdout, stderr, code } = await runCommand(words);
      appendFileSync(
        `${record}.txt`,
        `# ${words[0]} at ${nodeId}: exit code ${code}\n${stdout}${stderr}\n`,
      );
    }
  }
}
