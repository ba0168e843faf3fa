// Automatic splits and merges of keyed services, on one node in virtual time.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { command, defineMachine, openNode, query, type StartOptions } from '../../src/index.ts';
import { calmPeriods } from '../../src/resizing/plan.ts';
import { lookMs, looksPerSurvey } from '../../src/resizing/resizing.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { memoryWal } from '../../src/wal/memory.ts';

const notes = defineMachine({
  keyed: true,
  initial: () => ({ texts: new Map<string, string>() }),
  commands: {
    write: command({ key: ([key]: [string, string]) => key }, ({ texts }, [key, text]) => {
      if (text === '') texts.delete(key);
      else texts.set(key, text);
    }),
  },
  queries: { read: query({ key: (key: string) => key }, ({ texts }, key) => texts.get(key)) },
});

const notesInSqlite = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE notes (id TEXT, text TEXT)', keys: { notes: 'id' } }),
  commands: {
    write: command({ key: ([key]: [string, string]) => key }, (db, [key, text]) => {
      db.run('INSERT INTO notes VALUES (?, ?)', key, text);
    }),
  },
});

async function open(t: TestContext, limits: Partial<StartOptions>) {
  const clock = virtualClock();
  async function finish<Result>(work: Promise<Result>): Promise<Result> {
    let isOver = false;
    void Promise.allSettled([work]).then(() => {
      isOver = true;
    });
    for (let count = 0; !isOver && count < 10_000; count++) await clock.run(10);
    return work;
  }
  const reasons: string[] = [];
  const node = await finish(
    openNode({
      ...{
        nodeId: 'a',
        listen: 'a:1',
        members: ['a'],
        clock,
        seed: 1,
        tickMs: 1_000,
        machines: { notes },
      },
      wal: memoryWal(),
      transport: memoryNetwork().transport(),
      logger: ({ name, fields }) => void reasons.push(`${name}: ${String(fields.reason)}`),
      ...limits,
    }),
  );
  t.after(() => finish(node.close()));
  const service = node.service((limits.machines?.notes ?? notes) as typeof notes);
  return {
    node,
    reasons,
    checkpoint: () =>
      finish(
        Promise.all(
          node
            .partitionIds()
            .slice(1)
            .map((id) => node.checkpoint(id)),
        ),
      ),
    pass: (ms: number) => clock.run(ms),
    count: () => node.partitionMap().partitions.filter(({ range }) => range).length,
    write: (keys: readonly string[], text: string) =>
      finish(Promise.all(keys.map((key) => service.write([key, text])))),
    read: (keys: readonly string[]) => finish(Promise.all(keys.map((key) => service.read(key)))),
  };
}

const keys = Array.from({ length: 100 }, (_, at) => `key ${at}`);

test('a service is split while it is too large, and merged when it is small again (slow)', async (t) => {
  const { write, read, pass, count, checkpoint } = await open(t, { splitBytes: 65_536 });
  const text = 'x'.repeat(1_000);
  await write(keys, text);
  await pass(8 * lookMs);
  assert.equal(count(), 2);
  assert.deepEqual(new Set(await read(keys)), new Set([text]));
  await write(keys.slice(1), '');
  await checkpoint();
  await pass((calmPeriods + 3) * looksPerSurvey * lookMs);
  assert.equal(count(), 1);
  assert.deepEqual(await read(keys.slice(0, 2)), [text, undefined]);
});

test('one busy key is split off three times at most (slow)', async (t) => {
  const { write, pass, count, reasons } = await open(t, { splitWritesPerSecond: 10 });
  for (let look = 0; look < 16; look++) {
    await write(Array(60).fill('busy'), 'x');
    await pass(lookMs - 100);
  }
  assert.equal(count(), 4);
  assert.match(reasons.join('\n'), /partition-not-split: it has \d+ writes .* a few keys/);
});

const mebibyte = 1_048_576;

for (const [kind, machine] of Object.entries({ memory: notes, SQLite: notesInSqlite }))
  for (const stateBytes of [256 * mebibyte, 256 * mebibyte + 1])
    for (const isBusy of [false, true]) {
      const isSplit = kind === 'memory' || stateBytes <= 256 * mebibyte || isBusy;
      const subject = `a ${isBusy ? 'busy' : 'quiet'} state of ${stateBytes} bytes in ${kind}`;
      test(`${subject} is ${isSplit ? 'split' : 'left to an administrator'} (slow)`, async (t) => {
        const { node, write, pass, count, reasons } = await open(t, {
          machines: { notes: machine },
          splitBytes: 100 * mebibyte,
          splitWritesPerSecond: 10,
        });
        const status = node.status.bind(node);
        t.mock.method(node, 'status', (...given: Parameters<typeof status>) => {
          const real = status(...given);
          return { ...real, partitions: real.partitions.map((each) => ({ ...each, stateBytes })) };
        });
        for (let look = 0; look < 2 * looksPerSurvey && count() === 1; look++) {
          if (isBusy) await write(keys, 'x');
          await pass(lookMs);
        }
        assert.equal(count() > 1, isSplit);
        if (!isSplit) assert.match(reasons.join('\n'), /partition-not-split: .* partitions split/);
      });
    }
