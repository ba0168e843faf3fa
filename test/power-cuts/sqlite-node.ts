// One node of the power cuts with a state in SQLite. It takes its calls from the parent process.

import process from 'node:process';
import { command, defineMachine, openNode, query } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';

export interface Write {
  readonly writer: string;
  readonly sequence: number;
  readonly bytes: number;
}

export type Call =
  | { readonly kind: 'write'; readonly write: Write }
  | { readonly kind: 'check' | 'verify' | 'checkpoint' };

/** A write that is lost or applied twice changes the count that all later writes get. */
const counters = defineMachine({
  initial: sqlite({
    schema: `CREATE TABLE counters (writer TEXT PRIMARY KEY, count INTEGER, padding BLOB);
      CREATE TABLE writes (writer TEXT, sequence INTEGER);
      CREATE INDEX by_writer ON writes (writer, sequence)`,
    keys: { counters: 'writer', writes: 'writer' },
  }),
  commands: {
    add: command({ key: ({ writer }: Write) => writer }, (db, { writer, sequence, bytes }) => {
      db.run('INSERT INTO writes VALUES (?, ?)', writer, sequence);
      const sql = `INSERT INTO counters VALUES (?, 1, randomblob(?)) ON CONFLICT
        DO UPDATE SET count = count + 1, padding = excluded.padding RETURNING count`;
      return db.get(sql, writer, bytes)?.count;
    }),
  },
  queries: {
    torn: query({ combine: (parts: unknown[][]) => parts.flat() }, (db) =>
      db.all(`SELECT writer FROM counters
        WHERE count != (SELECT count(DISTINCT sequence) FROM writes WHERE writer = counters.writer)`),
    ),
  },
});

const [nodeId = '', data = '', members = ''] = process.argv.slice(2);
const opening = openNode({
  nodeId,
  data,
  members: JSON.parse(members) as Record<string, string>,
  stateMachine: counters,
  partitions: 2,
  checkpointEntries: 300,
  trailingEntries: 50,
  electionTicks: 10,
});

async function answer(call: Call): Promise<unknown> {
  const node = await opening;
  const service = node.service(counters);
  if (call.kind === 'check') return service.torn();
  if (call.kind === 'verify') return (await node.verify()).outcome;
  if (call.kind !== 'write') {
    await node.checkpoint(1);
    return;
  }
  const { writer, sequence } = call.write;
  return service.add(call.write, { idempotencyKey: `${writer}-${sequence}`, timeoutMs: 2_500 });
}

process.on('disconnect', () => process.exit());
process.on('message', ([id, call]: [number, Call]) => {
  answer(call).then(
    (result) => process.send?.([id, { result }]),
    (error: unknown) => process.send?.([id, { error: String((error as { code?: string }).code) }]),
  );
});
await opening;
