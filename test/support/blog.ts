// The example `examples/blog` in a directory of its own, on three processes, with visitors who keep
// publishing and reading. It uses the built package.

import assert from 'node:assert/strict';
import { cp, readFile, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { MachineJson, UpgradeJson } from '../../src/http/operators/json/upgrade.ts';
import { NodeProcess } from './node-process.ts';
import { root, withFreePorts } from './pages.ts';
import { isReady } from './ready.ts';
import { until } from './until.ts';

export const nodeIds = ['a', 'b', 'c'] as const;
export type NodeId = (typeof nodeIds)[number];

export interface Blog extends AsyncDisposable {
  readonly directory: string;
  /** The addresses of each node for operators and for visitors. */
  readonly operators: Readonly<Record<NodeId, string>>;
  readonly visitors: Readonly<Record<NodeId, string>>;
  /** What the processes have printed. */
  log(): string;
  /** Resolves when the node is ready. */
  start(nodeId: NodeId): Promise<void>;
  stop(nodeId: NodeId, signal: NodeJS.Signals): Promise<void>;
  /** Starts the command line in the directory. It is killed with the nodes. */
  background(words: readonly string[]): NodeProcess;
  /** Runs the command line in the directory. @returns what it has printed */
  kommander(...words: string[]): Promise<string>;
  /** Replaces a string that a file has once. */
  edit(file: string, from: string, to: string): Promise<void>;
  /** Adds a file of test/fixtures/blog-migrations as drizzle-kit does. */
  addMigration(tag: string): Promise<void>;
}

const commandFile = path.join(root, 'dist/server/main.js');

/** Copies the example, gives it free ports, and freezes it. No node runs yet. */
export async function blogIn(directory: string): Promise<Blog> {
  const filter = (source: string): boolean => path.basename(source) !== 'blog.versions';
  await cp(path.join(root, 'examples/blog'), directory, { recursive: true, filter });
  const serverFile = path.join(directory, 'server.ts');
  const server = await withFreePorts(await readFile(serverFile, 'utf8'));
  await writeFile(serverFile, server);
  const addressesIn = (name: string): Record<NodeId, string> => {
    const [a = '', b = '', c = ''] = server.split(`const ${name} =`)[1]?.match(/127[\d.:]+/g) ?? [];
    return { a: `http://${a}`, b: `http://${b}`, c: `http://${c}` };
  };
  const operators = addressesIn('operators');
  const started: NodeProcess[] = [];
  const nodes = new Map<NodeId, NodeProcess>();
  let log = '';
  function run(words: readonly string[]): NodeProcess {
    const node = new NodeProcess(words, { command: [process.execPath], cwd: directory });
    started.push(node);
    node.child.stderr.on('data', (printed: string) => (log += printed));
    return node;
  }

  const blog: Blog = {
    directory,
    operators,
    visitors: addressesIn('visitors'),
    log: () => log,
    async start(nodeId) {
      const node = run(['server.ts', nodeId]);
      nodes.set(nodeId, node);
      await node.until(`${nodeId} is ready`, () => isReady(operators[nodeId]), 100);
    },
    stop: async (nodeId, signal) => {
      await nodes.get(nodeId)?.end(signal);
    },
    background: (words) => run([commandFile, ...words]),
    async kommander(...words) {
      const command = run([commandFile, ...words]);
      assert.equal(await command.exited, 0, `kommander ${words.join(' ')}: ${log.slice(-2_000)}`);
      return command.stdout;
    },
    async edit(file, from, to) {
      const parts = (await readFile(path.join(directory, file), 'utf8')).split(from);
      assert.equal(parts.length, 2, `${file} has ${from} once`);
      await writeFile(path.join(directory, file), parts.join(to));
    },
    async addMigration(tag) {
      const folder = path.join(directory, 'drizzle');
      const written = path.join(root, 'test/fixtures/blog-migrations', `${tag}.sql`);
      await cp(written, path.join(folder, `${tag}.sql`));
      const journalFile = path.join(folder, 'meta/_journal.json');
      const journal = JSON.parse(await readFile(journalFile, 'utf8')) as { entries: object[] };
      journal.entries.push({ ...journal.entries[0], idx: journal.entries.length, tag });
      await writeFile(journalFile, JSON.stringify(journal));
    },
    async [Symbol.asyncDispose]() {
      await Promise.all(started.map((node) => node[Symbol.asyncDispose]()));
    },
  };
  await blog.kommander('freeze', 'blog.ts', '--migrations', 'drizzle');
  return blog;
}

/** Edits the source: articles get the column `likes`, and the service gets the command `like`. */
export async function addLikes(blog: Blog): Promise<void> {
  const column = "likes: integer('likes').notNull().default(0),";
  await blog.edit('tables.ts', "body: text('body'),", `body: text('body'), ${column}`);
  const like = `like: command({ input: Name }, (db, slug) => {
    const likes = (statements(db).article.get({ slug })?.likes ?? 0) + 1;
    return drizzle(drizzleClient(db)).update(articles).set({ likes }).where(eq(articles.slug, slug)).returning().get();
  }),`;
  await blog.edit('blog.ts', 'commands: {', `commands: { ${like}`);
}

export async function versionsOf(blog: Blog): Promise<MachineJson | undefined> {
  const { machines } = (await (
    await fetch(`${blog.operators.a}/v1/upgrade`)
  ).json()) as UpgradeJson;
  return machines?.find(({ machine }) => machine === 'blog');
}

export function untilSwitched(blog: Blog, version: number): Promise<void> {
  return until(async () => {
    const { versions, progress } = (await versionsOf(blog)) ?? {};
    return versions?.[0]?.version === version && !progress;
  }, 200);
}

export interface Visits {
  /** The slugs that were acknowledged and read back so far. */
  readonly slugs: readonly string[];
  /** The errors with which a process has answered. A closed port is not among them. */
  readonly failures: readonly string[];
  /** Waits until so many more articles are published. Rejects if a visitor has met a fault. */
  more(count: number): Promise<void>;
  end(): Promise<void>;
}

/** Each visitor publishes an article and reads it at another node, and repeats what fails. */
export function beginVisits({ visitors }: Blog, visitorCount: number, pauseMs = 200): Visits {
  const slugs: string[] = [];
  const failures: string[] = [];
  let [turn, isEnded] = [0, false];

  async function ask(route: string, init?: RequestInit): Promise<Response> {
    let answer: Response | undefined;
    await until(async () => {
      const url = visitors[nodeIds[turn++ % nodeIds.length] as NodeId];
      answer = await fetch(url + route, init).catch(() => undefined);
      if (answer?.status === 503) failures.push(await answer.text());
      return answer !== undefined && answer.status !== 503;
    }, 20);
    return answer as Response;
  }

  async function visit(_: unknown, visitor: number): Promise<void> {
    for (let count = 0; !isEnded; count++, await sleep(pauseMs)) {
      const slug = `visit-${visitor}-${count}`;
      const body = JSON.stringify({ author: 'Visitor', slug, title: slug, tags: ['new'] });
      const headers = { 'idempotency-key': slug };
      const published = await ask('/articles', { method: 'POST', headers, body });
      assert.equal(published.status, 201, await published.text());
      const read = await ask(`/articles/${slug}`);
      assert.partialDeepStrictEqual(await read.json(), { slug, tags: ['new'] });
      slugs.push(slug);
    }
  }

  const visiting = Promise.all(Array.from({ length: visitorCount }, visit));
  // `more` and `end` report it.
  visiting.catch(() => {});
  return {
    slugs,
    failures,
    async more(count) {
      const wanted = slugs.length + count;
      await Promise.race([visiting, until(() => slugs.length >= wanted, 20)]);
    },
    async end() {
      isEnded = true;
      await visiting;
    },
  };
}
