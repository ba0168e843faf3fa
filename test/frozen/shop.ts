// A cluster with the frozen service `shop`, and builds for it.

import { sqlOfFiles } from '../../src/base/migration-files.ts';
import { type BuildMigration, filesOf } from '../../src/frozen/builds/format.ts';
import { command, query } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { type TestCluster, testCluster } from '../../src/testing/index.ts';
import { type AnyService, file, type TestBuilds } from '../support/builds.ts';

type Calls = Record<string, (input?: unknown, options?: object) => Promise<unknown>>;

/** A cluster whose nodes each have an image of the service `shop`. */
export class Shop {
  readonly cluster: TestCluster;
  readonly #images = new Map<string, AnyService>();
  readonly #others: object;

  constructor(cluster: TestCluster, image: AnyService, others: object) {
    this.cluster = cluster;
    this.#others = others;
    for (const nodeId of cluster.nodeIds) this.#images.set(nodeId, image);
  }

  static async open(image: AnyService, { others = {}, ...options }: Record<string, unknown> = {}) {
    const machines = { shop: image, ...(others as object) };
    return new Shop(await testCluster({ ...options, machines }), image, others as object);
  }

  at(nodeId = 'a'): Calls {
    return this.cluster.node(nodeId).service(this.#images.get(nodeId) as AnyService) as never;
  }

  async restart(nodeId: string, shop: AnyService, options: object = {}): Promise<void> {
    await this.cluster.restart(nodeId, { ...options, machines: { shop, ...this.#others } });
    this.#images.set(nodeId, shop);
  }

  async deploy(shop: AnyService, options?: object): Promise<void> {
    for (const nodeId of this.cluster.nodeIds) await this.restart(nodeId, shop, options);
    await this.cluster.advance(3_000);
  }

  async status() {
    const { machines = [] } = await this.cluster.node().upgradeStatus();
    const { versions = [], heldBackBy = [] } = machines.find((it) => it.machine === 'shop') ?? {};
    const why = heldBackBy.map(({ reason, message }) => `${reason}: ${message}`).join('\n');
    return { versions: versions.map(({ version }) => version), why };
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster.close();
  }
}

export const items = file('1.sql', 'CREATE TABLE items (id TEXT PRIMARY KEY, price INT)');

/** A build with tables that are divided by `id`. */
export function withTables(builds: TestBuilds, title: string, ...later: BuildMigration[]): string {
  const migrations = [items, ...later];
  const schema = sqlOfFiles(filesOf(migrations));
  const keys = { items: 'id', ...(schema.includes('notes') && { notes: 'id' }) };
  const byId = { key: String };
  return builds.add(
    title,
    {
      initial: sqlite({ schema, keys }),
      commands: {
        add: command(byId, (db: Database, id) => {
          db.run('INSERT INTO items (id, price) VALUES (?, 1)', String(id));
          return title;
        }),
      },
      queries: {
        get: query(byId, (db: Database, id) => ({
          ...db.get('SELECT * FROM items WHERE id = ?', String(id)),
        })),
      },
    },
    migrations,
  );
}

/** A schema that says which build has parsed an input. */
export function stamping(title: string) {
  const validate = (given: unknown) =>
    given === `not ${title}` ? { issues: [{ message: 'no' }] } : { value: title };
  return { input: { '~standard': { version: 1 as const, vendor: 'test', validate } } };
}

/** A build in memory that counts its calls. */
export function counting(title: string, more: object = {}): object {
  const { commands, ...rest } = more as { commands?: object };
  return {
    name: 'shop',
    initial: () => ({ total: 0 }),
    commands: {
      add: command(stamping(title), (state: { total: number }, by) => [++state.total, title, by]),
      ...commands,
    },
    queries: { state: query(stamping(title), (state: object, by) => ({ ...state, by })) },
    ...rest,
  };
}
