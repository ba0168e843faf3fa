// What every recipe must do for examples/blog: run it as a module of `kommander serve` and as a
// program, on the same data and without a failed call, and back it up so that it can be restored.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { createClient } from 'kommander/client';
import type { blog } from '../../examples/blog/blog.ts';
import { untilPasses } from '../support/until.ts';
import { type Store, underLoad } from './load.ts';
import { passed, shell, startServer } from './programs.ts';

/** The guide's commands take it from the variable KIND. */
export type Kind = 'module' | 'program';

export interface Deployment {
  /** What runs at the beginning. */
  readonly kind: Kind;
  /** The ports of Kommander. */
  readonly urls: readonly string[];
  readonly token: string;
  /** For the command line, besides the URLs and the token. */
  readonly flags: string;
  /** Where the program has its visitors. */
  readonly webUrls: readonly string[];
  /** The place of the backup, as this process reaches it. */
  readonly backup: string;
  /** Replaces one node at a time. */
  restart(): Promise<unknown>;
  /** Likewise, by nodes of the other kind. */
  change(kind: Kind): Promise<unknown>;
}

/** The installed project, which scripts/deployments.ts has made. */
export const projectFolder = '../project/app';
/** A visitor repeats a request that has got no answer, because its process was stopping or away. */
const attemptsMax = 8;

export async function checkBlog(deployment: Deployment): Promise<void> {
  const other = deployment.kind === 'module' ? 'program' : 'module';
  writeFileSync('token', deployment.token, { mode: 0o600 });
  await checkKind(deployment, deployment.kind);
  const figures = await underLoad(callers(deployment), () => deployment.change(other));
  passed(`the ${other} takes the place of the ${deployment.kind}: ${figures}`);
  await checkKind(deployment, other);
  await checkBackup(deployment);
}

/** Calls the service through the port of Kommander. */
export function callers(deployment: Deployment): Store {
  const { urls, token } = deployment;
  const service = createClient({ urls: [...urls], token }).service<typeof blog>('blog');
  return {
    write: async (slug) => (await service.publish({ author: 'Ada', slug, title: slug })).id,
    stored: (prefix) => articlesAt(flagsOf(deployment), prefix),
  };
}

export function flagsOf({ urls, flags }: Deployment): string {
  return `--url ${urls.join()} --token-file token ${flags}`;
}

async function checkKind(deployment: Deployment, kind: Kind): Promise<void> {
  if (kind === 'module') {
    for (const url of deployment.webUrls) await untilPasses(() => assert.rejects(fetch(url)));
    assert.ok(await callers(deployment).write(crypto.randomUUID()));
    passed('kommander serve runs the module');
    return;
  }
  for (const url of deployment.webUrls)
    await untilPasses(async () => assert.equal((await fetch(`${url}/articles`)).status, 200));
  const store = visitors(deployment);
  const figures = await underLoad(store, () => deployment.restart());
  passed(`the program is restarted among visitors: ${figures}, ${store.repeatCount} repeated`);
}

function visitors(deployment: Deployment): Store & { repeatCount: number } {
  const { webUrls } = deployment;
  let turn = 0;
  return {
    repeatCount: 0,
    async write(slug) {
      const body = JSON.stringify({ author: 'Visitor', slug, title: slug });
      const request = { method: 'POST', headers: { 'idempotency-key': slug }, body };
      const first = turn++;
      for (let attempt = 0; attempt < attemptsMax; attempt++, this.repeatCount++) {
        const url = `${webUrls[(first + attempt) % webUrls.length]}/articles`;
        const answer = await fetch(url, request)
          .then(async (response) => ({ status: response.status, text: await response.text() }))
          .catch(() => undefined);
        if (answer === undefined) continue;
        assert.equal(answer.status, 201, answer.text);
        return (JSON.parse(answer.text) as { id: number }).id;
      }
      assert.fail(`no node has taken ${slug}`);
    },
    stored: (prefix) => articlesAt(flagsOf(deployment), prefix),
  };
}

/** The node runs the statement in a child process, which its sandbox must allow. */
async function articlesAt(flags: string, prefix = ''): Promise<Map<string, number>> {
  const statement = `SELECT slug, id FROM articles WHERE slug LIKE '${prefix}%'`;
  const lines = await shell(`kommander sql blog "${statement}" --format jsonl ${flags}`);
  const rows = lines.split('\n').map((line) => JSON.parse(line) as { slug: string; id: number });
  return new Map(rows.map(({ slug, id }) => [slug, id]));
}

async function checkBackup(deployment: Deployment): Promise<void> {
  const flags = flagsOf(deployment);
  const articles = await articlesAt(flags);
  const sinceMs = Date.now();
  await untilPasses(async () => {
    await callers(deployment).write(crypto.randomUUID());
    const status = await shell(`kommander status --output json ${flags}`);
    const { backup } = JSON.parse(status) as { backup?: { newestCutMs?: number } };
    assert.ok((backup?.newestCutMs ?? 0) > sinceMs, status);
  }, 2_000);
  assert.doesNotMatch(await shell(`kommander explain --output json ${flags}`), /"cause": ?"backup/);

  await shell(`kommander restore --from ${deployment.backup} --data restored --read-only`);
  const address = '127.0.0.1:7199';
  const module = path.resolve(projectFolder, 'blog.ts');
  startServer('kommander', ['serve', module, '--data', 'restored', '--http', address]);
  await untilPasses(async () => assert.ok((await fetch(`http://${address}/readyz`)).ok));
  const restored = await articlesAt(`--url ${address}`);
  for (const [slug, id] of articles) assert.equal(restored.get(slug), id, slug);
  passed(`a restore from the continuous backup has all ${articles.size} articles`);
}
