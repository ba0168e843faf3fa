// Better Auth's adapter suites, for Vitest. `adapter.test.ts` runs this file twice, beside the
// installed packages. The suites change their tables as they go, which the driver may not. So the
// first run uses plain node:sqlite and notes each schema, and the second has a service for each.

import { hash } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import process from 'node:process';
import { DatabaseSync } from 'node:sqlite';
import { createKyselyAdapter, kyselyAdapter } from '@better-auth/kysely-adapter';
import * as suites from '@better-auth/test-utils/adapter';
import { betterAuth } from 'better-auth';
import { getMigrations } from 'better-auth/db/migration';
import * as kysely from 'kysely';
import { expect, test } from 'vitest';

const { root, schemaFile, urls, killUrl } = JSON.parse(process.env.SUITE_PLAN);
const load = createRequire(`${root}/package.json`);
const client = urls && load('kommander/client').createClient({ urls, timeoutMs: 100_000 });
const callsPerKill = 1_500;

const schemas = {};
let serviceName;
let callCount = 0;
let killing;
const driver = load('kommander/sqlite').sqlDriver(() => {
  // The calls go on while the leader dies.
  if (++callCount % callsPerKill === 0)
    killing = Promise.resolve(killing).then(() => fetch(`${killUrl}/${serviceName}`));
  return client.service(serviceName);
});

/** Gives empty tables for these options. @returns the option `database` */
async function databaseFor(options) {
  const database = new DatabaseSync(':memory:');
  const schema = await (await getMigrations({ ...options, database })).compileMigrations();
  serviceName = `s${hash('sha256', schema).slice(0, 8)}`;
  database.exec(schema);
  if (client === undefined) {
    writeFileSync(schemaFile, JSON.stringify(Object.assign(schemas, { [serviceName]: schema })));
    return database;
  }
  const tables = database.prepare("SELECT name FROM sqlite_schema WHERE type = 'table'").all();
  await driver.batch(tables.reverse().map(({ name }) => ({ sql: `DELETE FROM "${name}"` })));
  return { dialect: driver.kysely(kysely), type: 'sqlite' };
}

async function kyselyFor(options) {
  return (await createKyselyAdapter({ database: await databaseFor(options) })).kysely;
}

test('a user signs up and in, after Better Auth has checked the tables', async () => {
  const options = {
    baseURL: 'http://127.0.0.1',
    secret: 'b7Qk2vX9mT4cLr8Zp1Hs6Nw3Jd5Fy0Ag',
    emailAndPassword: { enabled: true },
  };
  const database = await databaseFor(options);
  const { api } = betterAuth({ ...options, database });
  const body = { name: 'Ada', email: 'ada@example.com', password: 'analytical engine' };
  const { user } = await api.signUpEmail({ body });
  expect((await api.signInEmail({ body })).user.id).toBe(user.id);
  await expect(api.signUpEmail({ body })).rejects.toThrow(/exists/);
  expect((await getMigrations({ ...options, database })).toBeCreated).toEqual([]);
});

let connection = await kyselyFor({});
const { execute } = await suites.testAdapter({
  adapter: () => kyselyAdapter(connection, { type: 'sqlite' }),
  async runMigrations(options) {
    connection = await kyselyFor(options);
  },
  tests: Object.entries(suites)
    .filter(([name]) => name.endsWith('TestSuite') && name !== 'createTestSuite')
    .map(([, suite]) => suite()),
  async onFinish() {
    await killing;
    await client?.close();
  },
});
execute();
