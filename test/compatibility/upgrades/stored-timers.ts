// Checks the directories and the backup of release 0.9.0: two services, in memory and in SQLite,
// whose timers throw until their reader has an address. The early failures are in snapshots, and
// the late ones only in the logs of `a` and `b`, which were killed.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import {
  type CommandContext,
  command,
  defineMachine,
  query,
  restoreBackup,
} from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { until } from '../../support/until.ts';
import { expectedIn, openStored, patient } from './openings.ts';

type Named = { name: string };
type Reader = Named & { hasAddress: number; letters: number };
type Failure = { id: string; key: string };
type Expected = { failed: Failure[]; letters: string[] }[];

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);

/** Exactly the stored failures are listed, under their ids, and the retry of each fires it once. */
export async function assertTimersWhole(t: TestContext, directory: string): Promise<void> {
  const alone = { x: 'x:1' };
  const wal = durableWal({ path: join(directory, 'x') });
  await restoreBackup({ from: join(directory, 'single'), wal, nodeId: 'x', members: alone });
  for (const members of [{ a: 'a:1', b: 'b:1', c: 'c:1' }, alone]) {
    const machines = { books, films, notes };
    const nodes = await openStored(t, directory, twoHoursLaterMs, { machines, members });
    await Promise.all(nodes.map((each) => each.waitForReady(patient)));
    const node = nodes[0] ?? assert.fail('there is a member');
    for (const [position, { failed, letters }] of (expectedIn(directory) as Expected).entries()) {
      const machine = [books, films][position] as typeof books;
      const service = node.service(machine);
      assert.deepEqual(idsByKey(await node.failedMessages(machine, patient)), idsByKey(failed));
      for (const { id, key } of failed) {
        await service.register({ name: key }, patient);
        assert.equal(await node.retryFailedMessage(machine, id, patient), true, key);
      }
      const all = [...letters, ...failed.map(({ key }) => key)].sort();
      await until(async () => (await service.letters(undefined, patient)).length >= all.length);
      assert.deepEqual((await service.letters(undefined, patient)).sort(), all);
    }
    assert.equal(await node.service(notes).add('new', patient), 3, 'the absent service');
  }
}

function idsByKey(failures: readonly Failure[]): Map<string, string> {
  return new Map(failures.map(({ key, id }) => [key, id]));
}

function operations<State>(
  all: (state: State) => Reader[],
  put: (state: State, reader: Reader) => unknown,
) {
  const byName = { key: ({ name }: Named) => name };
  const readerOf = (state: State, name: string): Reader =>
    all(state).find((each) => each.name === name) ?? { name, hasAddress: 0, letters: 0 };
  return {
    commands: {
      lend: command(
        byName,
        (_: State, loan: Named & { afterMs: number }, context: CommandContext) =>
          context.setTimer('due', { afterMs: loan.afterMs }, 'remind', { name: loan.name }),
      ),
      giveBack: command(byName, (_: State, _reader: Named, context: CommandContext) =>
        context.cancelTimer('due'),
      ),
      register: command(byName, (state: State, { name }: Named) => {
        put(state, { ...readerOf(state, name), hasAddress: 1 });
      }),
      remind: command(byName, (state: State, { name }: Named, context: CommandContext) => {
        const reader = readerOf(state, name);
        if (name.endsWith('refused')) return context.refuse('NO_LETTERS');
        if (!reader.hasAddress) throw new TypeError('no address');
        return void put(state, { ...reader, letters: reader.letters + 1 });
      }),
    },
    queries: {
      letters: query({ combine: (parts: string[][]) => parts.flat() }, (state: State) =>
        all(state).flatMap(({ name, letters }) => Array<string>(letters).fill(name)),
      ),
    },
  };
}

const books = defineMachine({
  name: 'books',
  keyed: true,
  initial: () => new Map<string, Reader>(),
  ...operations<Map<string, Reader>>(
    (readers) => [...readers.values()],
    (readers, reader) => readers.set(reader.name, reader),
  ),
});

const films = defineMachine({
  name: 'films',
  initial: sqlite({
    schema: 'CREATE TABLE readers (name TEXT PRIMARY KEY, hasAddress INTEGER, letters INTEGER)',
    keys: { readers: 'name' },
  }),
  ...operations<Database>(
    (db) => db.all<Reader>('SELECT * FROM readers'),
    (db, reader) => db.run('REPLACE INTO readers VALUES (:name, :hasAddress, :letters)', reader),
  ),
});

export const notes = defineMachine({
  name: 'notes',
  initial: (): { words: string[] } => ({ words: [] }),
  commands: { add: ({ words }, word: string) => words.push(word) },
});
