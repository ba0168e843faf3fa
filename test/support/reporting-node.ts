// A node whose queries give as many rows as their caller asks for. Its argument is a data
// directory, and it prints the URL of its HTTP port.

import process from 'node:process';
import { command, defineMachine, openNode, query, unchecked } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';

const rows = { public: true, input: unchecked<[columns: string, count: number]>() } as const;
const sqlOf = (columns: string): string =>
  `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT ${columns} FROM n`;

const reports = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE unused (id INTEGER PRIMARY KEY)' }),
  commands: { touch: command({}, () => {}) },
  queries: {
    all: query(rows, (db, [columns, count]) => db.all(sqlOf(columns), count)),
    unmovable: query(rows, (db, [columns, count]) => db.all(sqlOf(columns), count + Math.random())),
    gather: query(rows, (db, [columns, count]) => [...db.prepare(sqlOf(columns)).iterate(count)]),
    count: query(rows, (db, [columns, count]) => {
      let seenCount = 0;
      for (const _ of db.prepare(sqlOf(columns)).iterate(count)) seenCount += 1;
      return seenCount;
    }),
  },
});
export type Reports = typeof reports;

const [, , data = ''] = process.argv;
const http = { listen: '127.0.0.1:0' };
const node = await openNode({ data, machines: { reports }, logger: () => {}, http });
await node.service(reports).touch(undefined, { retry: true });
process.stdout.write(`${node.http?.url}\n`);
