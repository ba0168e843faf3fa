// The SQL driver on a frozen service, whose bundles import its command from the package.
// Slow: it runs esbuild, and only nodes in real time run frozen code.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { importOf, Project } from './project.ts';

/** The copy of the package that the project imports. */
const built: string = 'kommander';
const { openNode } = (await import(built)) as typeof import('../../src/index.ts');
const { sqlDriver } = (await import(
  `${built}/sqlite`
)) as typeof import('../../src/sqlite/index.ts');

test('the driver of a frozen service keeps its rows, and sees the tables of a migration', async (t) => {
  const project = new Project(t, {
    'sql/1.sql': 'CREATE TABLE users (name TEXT PRIMARY KEY)',
    'shop.ts': `import { defineMachine } from 'kommander';
import { sqlCalls } from 'kommander/sqlite';
${importOf('versions', 'shop.versions/index.js')}
export const shop = defineMachine({ ...versions, ...sqlCalls() });`,
  });
  const options = { nodeId: 'a', members: ['a'], listen: '127.0.0.1:0', logger: () => {} };
  const data = temporaryDirectory(t);
  const deploy = async (name: string, columnCount: number): Promise<unknown> => {
    await project.freeze('--migrations', '@/sql');
    const { shop } = await project.deployed();
    await using node = await openNode({ ...options, data, machines: { shop } });
    const { execute } = sqlDriver(node.service(shop) as never);
    const insert = () => execute('INSERT INTO users (name) VALUES (?)', [name]);
    await insert();
    await assert.rejects(insert(), { code: 'SQLITE_CONSTRAINT' });
    const columns = async () => (await execute('PRAGMA table_info(users)')).rows;
    await until(async () => (await columns()).length === columnCount, 20);
    return (await execute('SELECT * FROM users ORDER BY name')).rows;
  };
  assert.deepEqual(await deploy('ada', 1), [{ name: 'ada' }]);
  project.write('sql/2.sql', "ALTER TABLE users ADD city TEXT DEFAULT 'Rome'");
  assert.deepEqual(await deploy('bob', 2), [
    { name: 'ada', city: 'Rome' },
    { name: 'bob', city: 'Rome' },
  ]);
});
